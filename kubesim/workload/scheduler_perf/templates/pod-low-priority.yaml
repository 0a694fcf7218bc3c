apiVersion: v1
kind: Pod
metadata: {}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: pause
    image: registry.k8s.io/pause:3.10
    ports: [{containerPort: 80}]
    resources: {limits: {cpu: 900m, memory: 500Mi}, requests: {cpu: 900m, memory: 500Mi}}
