"""Play operations on a topic of each kind of source, and compare its published table with a plain Python model.

Sequences are planned without Spark: `sources` describes the sources, `model` a topic, `operations` what each operation
does to it, and `sequences` their order. `episode` then plays a plan, with `feeds` to deliver the input and `operators`
to use the CLI or Python. `contract` has the stories of the promises that need other input, such as a bad record.

If an operation would do nothing, the plan first prepares it: the pair ``copy undo`` is played as ``copy load revert
undo``. `test_incident_plans` checks that each operation takes effect for each source or has a reason in ``EXEMPT``, and
that no pair is missing. `test_soft_incidents` plays the same operations on topics with soft deletes.
`test_routes` makes a topic in each way, and sends it the correct and the faulty files of `faults`.

| To add | Change |
|---|---|
| A source | ``SOURCES`` in `sources`, a feed in `feeds`, and ``FIXED`` in `sequences` |
| An operation | A function in `operations`, a method of ``Episode``, and ``EVERY_OPERATION`` in `sequences` |
| An option | ``OPTIONS`` and ``Layout`` in `options`, its flag in ``Terminal``, and ``DEALT`` in `sequences` |
| A hazard of a folder | A method of ``Sender``, and its name in ``FAULTS`` in `faults` |
| A table for readers | A function of ``Model.shown``, and a comparison in ``Episode`` |

The fixed sequences share the options, such as the history or a transform, so that each pair of options meets in CI. The
step ``idle`` sends what must change no row, such as an empty file or a resend. ``EXEMPT_OPTIONS`` and
``EXEMPT_DELIVERIES`` have the reasons for the gaps.
"""
