site_name: lakelog
site_description: Keep a Delta table current from changes that arrive late, twice or out of order.
exclude_docs: "*.py*"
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
      - kafka-comparison.md
  - Load:
      - guides/drop-folders.md
      - guides/files.md
      - guides/kafka.md
      - guides/cdc.md
      - guides/databases.md
      - guides/change-formats.md
      - guides/delta-source.md
      - guides/mapping.md
      - guides/transforms.md
      - guides/partial-updates.md
      - guides/full-dumps.md
      - guides/soft-deletes.md
      - guides/data-quality.md
      - guides/conditional-writes.md
      - guides/small-appends.md
  - Read:
      - guides/other-tools.md
      - guides/querying.md
      - guides/history.md
      - guides/change-feed.md
      - guides/consumers.md
  - Operate:
      - guides/recovery.md
      - guides/snapshots.md
      - guides/change-schema.md
      - guides/compaction.md
      - guides/erasure.md
      - guides/monitoring.md
      - guides/repair.md
      - guides/backup.md
      - guides/upgrade.md
      - guides/troubleshooting.md
  - Deploy:
      - guides/platforms.md
      - guides/scheduling.md
      - guides/recipes.md
      - guides/sizing.md
      - guides/privileges.md
      - guides/clusters.md
      - guides/databricks.md
  - Reference:
      - reference/cli.md
      - reference/python.md
      - reference/configuration.md
      - reference/lakelog-toml.md
      - reference/sources.md
      - reference/adoption.md
      - reference/folders.md
      - reference/delta-sources.md
      - reference/runs.md
      - reference/reverts.md
      - reference/history.md
      - reference/records.md
      - reference/kafka.md
      - reference/erasure.md
      - reference/errors.md
      - reference/limits.md
      - reference/storage-format.md
  - Project:
      - performance.md
      - architecture.md
      - shortcuts.md
      - contributing.md
      - changelog.md
