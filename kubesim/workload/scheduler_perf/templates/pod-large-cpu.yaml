apiVersion: v1
kind: Pod
metadata: {}
spec:
  containers:
  - name: pause
    image: registry.k8s.io/pause:3.10
    ports: [{containerPort: 80}]
    resources: {limits: {cpu: 9000m, memory: 500Mi}, requests: {cpu: 9000m, memory: 500Mi}}
