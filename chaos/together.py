"""Things done at the same time, none of which can hold up the end of the program."""

import threading


def together(work, items, at_once=None):
    """Does the work for each item, so many at a time or all, and gives what came of it in the order of the items."""
    items = list(enumerate(items))
    results, waiting, errors = [None] * len(items), iter(items), []
    turn = threading.Lock()

    def go():
        while not errors:
            with turn:
                n, item = next(waiting, (None, None))
            if n is None:
                return
            try:
                results[n] = work(item)
            except Exception as error:
                errors.append(error)
    threads = [threading.Thread(target=go, daemon=True) for _ in range(min(at_once or len(items), len(items)))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if errors:
        raise errors[0]
    return results
