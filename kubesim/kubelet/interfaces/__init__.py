"""The kubelet's interfaces to its node: the container runtime (CRI), the Pod network (CNI), and volumes (CSI)."""
