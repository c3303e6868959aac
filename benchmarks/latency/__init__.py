"""How soon does an effect run, even when other effects are slow or failing?"""
