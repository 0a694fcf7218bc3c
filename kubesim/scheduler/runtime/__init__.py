"""A profile's plugins, instantiated and run in numpy: the reference cycle, its decision and its explanation."""
