"""The scheduler's preemption: finding a node on which evicting Pods of lower priority would let a pending Pod fit."""
