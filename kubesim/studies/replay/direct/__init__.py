"""Direct mode: replay a trace on the scheduler and a virtual clock alone, without an apiserver or kubelets."""
