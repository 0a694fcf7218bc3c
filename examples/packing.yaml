# Bin packing: prefer the fullest node. kubesim compare examples/trace --scheduler-config examples/packing.yaml
# The replicas of a Deployment are still spread; see "Pack replicas" in docs/guides/studies.md.
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
profiles:
- schedulerName: default-scheduler
  pluginConfig:
  - name: NodeResourcesFit
    args:
      scoringStrategy:
        type: MostAllocated
        resources:
        - {name: cpu, weight: 1}
        - {name: memory, weight: 1}
