site_name: lakelog
site_description: Keep a Delta table current from changes that arrive late, twice or out of order.
exclude_docs: |
  *.py*
  *.toml
hooks: [docs/site_hooks.py]
theme:
  name: material
  font: false
  features: [content.code.copy, navigation.sections, search.highlight]
validation:
  omitted_files: warn
  anchors: warn
markdown_extensions:
  - toc: {permalink: true, toc_depth: 3}
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
nav:
  - Home: index.md
  - contents.md
  - Start:
      - install.md
      - tutorial.md
      - concepts.md
      - guides/replace-merge.md
      - comparison.md
  - Load:
      - guides/drop-folders.md
      - guides/full-dumps.md
      - guides/files.md
      - guides/kafka.md
      - guides/cdc.md
      - guides/databases.md
      - guides/delta-source.md
      - guides/appends.md
      - guides/conditional-writes.md
  - Shape the rows:
      - guides/transforms.md
      - guides/partial-updates.md
      - guides/soft-deletes.md
      - guides/change-schema.md
      - guides/data-quality.md
  - Read:
      - guides/other-tools.md
      - guides/querying.md
      - guides/history.md
      - guides/consumers.md
  - Operate:
      - guides/deploy.md
      - guides/scheduling.md
      - guides/monitoring.md
      - guides/stops.md
      - guides/recovery.md
      - guides/backfill.md
      - guides/snapshots.md
      - guides/compaction.md
      - guides/sizing.md
      - guides/erasure.md
      - guides/repair.md
      - guides/platforms.md
      - guides/databricks.md
      - guides/upgrade.md
  - Reference:
      - reference/cli.md
      - reference/python.md
      - reference/configuration.md
      - reference/lakelog-toml.md
      - reference/errors.md
      - reference/limits.md
      - reference/storage-format.md
  - Project:
      - performance.md
      - architecture.md
      - contributing.md
      - changelog.md
