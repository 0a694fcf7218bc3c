"""The simulated kube-apiserver: request handlers, admission, and storage in etcd. ``kubesim.server.apiserver`` serves it over HTTP."""
