# Needs --plugin examples/gpu_study/fragmentation.py:LeastFragmentation.
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
percentageOfNodesToScore: 100
profiles:
- schedulerName: default-scheduler
  plugins:
    score:
      disabled: [{name: "*"}]
      enabled: [{name: LeastFragmentation}]
  pluginConfig:
  - name: LeastFragmentation
    args:
      # [millicores, thousandths of a GPU, Pods]: the commonest shapes, 95 % of the Pods of Alibaba's openb_pod_list_default.
      typicalPods: [
        [3152, 810, 1047], [11300, 1000, 874], [11400, 1000, 599], [3152, 1000, 470], [11908, 470, 388],
        [12500, 0, 366], [8000, 470, 360], [12000, 1000, 326], [32000, 0, 290], [18708, 1000, 255],
        [11908, 650, 237], [4000, 320, 232], [9810, 1000, 195], [8000, 0, 185], [8000, 1000, 164],
        [4000, 1000, 159], [15700, 1000, 158], [11908, 1000, 153], [16000, 1000, 150], [4000, 230, 122],
        [6000, 460, 120], [15400, 0, 120], [16500, 0, 95], [14200, 1000, 93], [24200, 1000, 84],
        [3152, 590, 75], [4152, 550, 72], [8000, 320, 72], [11900, 1000, 55], [4000, 160, 54],
        [4152, 370, 45], [4000, 220, 43], [8200, 1000, 41], [15200, 1000, 36], [4152, 810, 31],
      ]
