"""Direct mode: the scheduler and a clock, without an apiserver or kubelets."""
