"""Dynamic resource allocation: the devices that drivers publish, and the search that gives them to claims."""
