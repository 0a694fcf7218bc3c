"""The Pod network: NetworkPolicy enforcement, cluster DNS, and the links between nodes.

``policy`` decides whether a connection is allowed, ``dns`` resolves names as CoreDNS does, and ``links`` holds partitions and latencies.
Pod IPs are allocated by the kubelet's CNI model (``kubelet/interfaces/cni.py``).
"""
