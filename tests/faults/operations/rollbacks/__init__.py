"""The histories of `repairs`, in which the real version 1.0.0rc6 and this one take turns on one journal."""
