"""End a command at a chosen step."""


class Killed(BaseException):
    """Ends a command like a kill: nothing in it handles this."""


def die_after(function, passes):
    calls = []

    def call(*arguments, **options):
        if len(calls) == passes:
            raise Killed
        calls.append(arguments)
        return function(*arguments, **options)

    return call
