apiVersion: v1
kind: Pod
metadata: {labels: {color: yellow}}
spec:
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 1
        podAffinityTerm:
          labelSelector: {matchLabels: {color: yellow}}
          topologyKey: kubernetes.io/hostname
          namespaces: [sched-1, sched-0]
  containers:
  - name: pause
    image: registry.k8s.io/pause:3.10
    ports: [{containerPort: 80}]
    resources: {limits: {cpu: 100m, memory: 500Mi}, requests: {cpu: 100m, memory: 500Mi}}
