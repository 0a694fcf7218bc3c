apiVersion: kubesim.dev/v1alpha1
kind: Exploration
setup: [site.yaml]
steps:
- apply:
    apiVersion: example.com/v1
    kind: Site
    metadata: {name: blog}
    spec: {image: "builder:1"}
