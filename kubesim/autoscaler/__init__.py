"""Node autoscalers: models of Cluster Autoscaler (``ca``) and Karpenter (``karpenter``) over one simulated cloud."""
