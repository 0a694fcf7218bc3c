site_name: kubesim
site_description: The Kubernetes control plane as a deterministic Python library, in virtual time
theme:
  name: material
  font: false  # the manual loads nothing from other hosts
  features: [navigation.footer, content.code.copy, search.highlight, toc.integrate]
extra_css: [extra.css]
extra_javascript: [tables.js]
use_directory_urls: false  # so that site/index.html opens without a server; search needs `mkdocs serve`
exclude_docs: "*.dot"
hooks: [tools/manual_hook.py]
strict: true
validation: {omitted_files: warn, anchors: warn}
markdown_extensions:
- mkdocs-click
- pymdownx.highlight
- pymdownx.superfences
- toc: {permalink: true}
plugins:
- search
- mkdocstrings:
    handlers:
      python:
        options:
          heading_level: 3
          show_root_heading: true
          show_source: false
          docstring_section_style: list
          show_bases: false
          show_signature_annotations: true
          line_length: 80
          separate_signature: true
          merge_init_into_class: true
          inherited_members: true
          filters: ["!^_"]
nav:
- Home: index.md
- install.md
- alternatives.md
- troubleshooting.md
- Tutorials:
  - tutorials/scheduling.md
  - tutorials/testing.md
  - tutorials/cluster.md
- Your cluster:
  - guides/manifests.md
  - guides/versions.md
  - guides/devices.md
  - guides/what-if.md
  - guides/past.md
  - guides/autoscale.md
- Scheduling:
  - guides/benchmark.md
  - guides/replay.md
  - guides/scores.md
  - guides/batch-queues.md
  - guides/policies.md
  - guides/submissions.md
  - guides/episodes.md
  - guides/studies.md
  - guides/real-schedulers.md
  - guides/engine.md
  - guides/scheduler-plugins.md
- Testing:
  - guides/test-controller.md
  - guides/test-operators.md
  - guides/spawn.md
  - guides/hypothesis.md
  - guides/control-planes.md
- Engine and servers:
  - guides/embed.md
  - guides/load.md
  - guides/serve.md
  - guides/etcd.md
- Concepts:
  - concepts/simulation.md
  - concepts/workloads.md
  - concepts/apiserver.md
  - concepts/scheduler.md
  - concepts/revisions.md
  - concepts/quorum.md
- Reference:
  - reference/python.md
  - reference/python-studies.md
  - reference/python-scheduler.md
  - reference/plugin-inputs.md
  - reference/python-testing.md
  - reference/python-etcd.md
  - reference/cli.md
  - reference/annotations.md
  - reference/faults.md
  - reference/explore.md
  - Invariants: reference/rules.md
  - reference/programs.md
  - reference/file-formats.md
  - reference/trace-formats.md
  - reference/calls.md
  - reference/queue-rules.md
  - reference/extenders.md
  - reference/snapshots.md
  - reference/results.md
  - reference/limits.md
  - reference/deviations.md
  - reference/glossary.md
- performance.md
