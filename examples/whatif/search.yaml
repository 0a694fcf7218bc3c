# A workload that the cluster in cluster.json does not run yet.
apiVersion: apps/v1
kind: Deployment
metadata: {name: search, namespace: shop}
spec:
  replicas: 18
  selector:
    matchLabels: {app: search}
  template:
    metadata:
      labels: {app: search}
    spec:
      containers:
      - name: search
        image: example/search:1.0
        resources:
          requests: {cpu: 1500m, memory: 2Gi}
