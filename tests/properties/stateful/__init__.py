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

The tables count as tiny, small and large in turn. Eight consecutive seeds cover the four ordering rules, with and
without deletion vectors. A failure prints the command that repeats it, and keeps its lake and its list of steps.

A refused revert fails the test unless the model expects that error. For example, it accepts LOG_INCOMPLETE only if a
record that could replace the load's rows has been truncated, or compacted and then vacuumed.
"""
