# A NodePool that leaves running Pods alone: a node goes only when it has been empty for ten minutes.
apiVersion: karpenter.sh/v1
kind: NodePool
metadata: {name: patient}
spec:
  template:
    spec: {expireAfter: Never}
  disruption: {consolidationPolicy: WhenEmpty, consolidateAfter: 10m}
