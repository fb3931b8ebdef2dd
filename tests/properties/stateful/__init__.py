"""One stateful test of the whole product: seeded random operations on a topic, compared with a plain Python model.

| Module | Contents |
|---|---|
| `model` | What the documentation promises. It imports nothing from lakelog. |
| `operations` | The steps. Each one changes the topic and the model. |
| `administration` | The steps of an administrator, which must change nothing |
| `cleaning` | Runs that may postpone their clean, rebuilds, and the invariants of compaction |
| `checks` | The comparisons that follow a step |
| `episode` | A topic and its model |
| `runner` | Chooses and runs the steps of a seed |

To add an operation, write a function with ``@operation(weight)`` in `operations`. To compare something new, write one
with ``@check(every)`` in `checks`. ``python -m tests.properties.stateful --help`` explores and replays seeds.
"""
