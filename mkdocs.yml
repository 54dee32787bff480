# The manual as a site: `make docs`.
site_name: Pybernetes
site_dir: dist/site
hooks: [tools/docs_site.py, tools/docs_commands.py]
theme:
  name: material
  font: false
  logo: icon.svg
  favicon: icon.svg
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: white
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy]
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            heading_level: 3
            inherited_members: true
            members_order: source
            show_if_no_docstring: true
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            filters: ["!^_", "^__call__$"]
markdown_extensions:
  - pymdownx.superfences
  - toc: {permalink: true}
validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: adr/0*.md
nav:
  - Home: index.md
  - Tutorial: tutorial.md
  - User guide:
      - Setting up: [installation.md, rootless.md, unprivileged.md, in-docker.md, macos.md, troubleshooting.md, console.md]
      - Testing: [testing.md, node-faults.md, chaos.md, operators.md, operator-faults.md, explore.md, operator-tutorial.md, failover-tutorial.md, kuttl.md, ci.md, kind.md, envtest.md, simulation.md]
      - Applications: [development-loop.md, build.md, workloads.md, automatic-rollback.md, pods.md, images.md, storage.md, scheduling.md, devices.md, crds.md, client.md]
      - Networking: [networking.md, ingress.md, network-policy.md]
      - Operations: [operations.md, upgrading.md, backup.md, copies.md, monitoring.md, security.md, pod-security.md]
      - Several machines: [deployment.md, runbook.md, store.md]
  - User reference:
      - Interfaces: [public-api.md, cli.md, python-api.md, grpc.md, metrics.md, state-metrics.md]
      - Components: [apiserver.md, nodes.md, node-autoscaling.md, runtimes.md]
      - Compatibility: [versions.md, limits.md, differences.md, conformance.md, dependencies.md, repository/CHANGELOG.md, repository/SECURITY.md]
      - Measurements: [performance.md, performance-methods.md]
  - For contributors:
      - How it works: [repository/ARCHITECTURE.md, adr/README.md]
      - Changing it: [repository/CONTRIBUTING.md, test-suite.md]
      - Checklists:
          - checklists/new-resource.md
          - checklists/new-pod-field.md
          - checklists/new-reconciler.md
          - checklists/new-plugin.md
          - checklists/new-rpc.md
          - checklists/new-up-flag.md
          - checklists/new-release.md
