"""How many events per second can one journal handle?"""
