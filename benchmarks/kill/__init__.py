"""Will a crash charge my customer twice?"""
