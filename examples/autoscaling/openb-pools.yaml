# Machine sizes of the openb trace, with made-up hourly prices. The counts are the fixed cluster, and where the autoscalers start.
pools:
- {name: cpu-32, price: 1.6, allocatable: {cpu: 32, memory: 256Gi}, count: 1, provision_time: 3m}
- {name: gpu-2, price: 6.5, allocatable: {cpu: 64, memory: 256Gi, nvidia.com/gpu: 2}, provision_time: 3m}
- {name: gpu-8, price: 20, allocatable: {cpu: 128, memory: 768Gi, nvidia.com/gpu: 8}, count: 5, provision_time: 3m}
