"""Timers and handled failures on real stores, through kills, failovers, full disks and restores."""
