"""What happens as my journal grows?"""
