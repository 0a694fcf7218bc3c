"""Request handlers. Each is a generator of etcd requests (``response = yield request``), run by ``apiserver/driver.py``."""
