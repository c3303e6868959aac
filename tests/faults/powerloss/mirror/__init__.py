"""Power loss and failed system calls for a journal with a mirror."""
