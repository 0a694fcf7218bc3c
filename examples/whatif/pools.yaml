# Node pools for `kubesim plan`, with made-up hourly prices.
pools:
- name: general # new nodes are like the existing ones, in their zones
  selector: pool=general
  price: 0.19
  min: 3
- name: data
  selector: pool=data
  price: 0.25
- name: large # a pool that the cluster does not have yet
  allocatable: {cpu: 15800m, memory: 60Gi}
  zones: [a]
  price: 0.68
  max: 4
