"""Is this version slower than the one I use?"""
