# A Behavior applies the settings of the kubesim.dev annotations to many Pods (docs/reference/annotations.md).
apiVersion: kubesim.dev/v1alpha1
kind: Behavior
metadata:
  name: leaky-web
spec:
  selector:
    namespaces: [default]
    matchLabels: {app: web}
  containers: [main]
  readyAfter: uniform(2s, 6s)
  usageMemory: 50Mi+1Mi/s
  log: 10s request %d served
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - name: main
        image: registry.example/web:1
        resources:
          limits: {memory: 128Mi}
