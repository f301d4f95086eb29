"""The node's CPU time for an app's merged log, beside that for the plain log of its task."""

import itertools
import statistics
import struct
import time
from collections.abc import Iterator

from results import Result, Run, ratio
from sandbox import Bramble, cpu_seconds

LINE = '10.0.{0}.7 - - [10/Jan/2027:13:55:36 +0000] "GET /item/{1} HTTP/1.1" 200 {1} "-" "curl/8.5.0"\n'


def measure(run: Run) -> Iterator[Result]:
    node = Bramble(run.binary, run.root)
    lines = [LINE.format(number % 250, number) for number in range(1000 if run.quick else 160_000)]
    with node.running() as cgroups:
        node.prepare()
        node.submit("web")
        node.wait_running("web", 1)
        task, text = node.running_task("web"), "".join(lines)
        # A task would need minutes to give each line a time of its own, as a web server's lines have.
        log = next(run.root.glob(f"data/**/{task}/stdout"))
        log.write_text(text)
        offsets = itertools.accumulate(map(len, lines[:-1]), initial=0)
        pairs = [(log.stat().st_ino, 0), *zip(offsets, itertools.count(int(time.time() - 3000) * 1000, 10))]
        log.with_name(".stdout.times").write_bytes(b"".join(struct.pack("<QQ", *pair) for pair in pairs))

        def cpu_ms(expected: str, *words: str) -> float:
            before = cpu_seconds(cgroups)
            output = node.cli("logs", *words)
            used = cpu_seconds(cgroups) - before
            assert output == expected.strip(), words
            return used * 1000

        rounds = [(cpu_ms(text, "web", "--since", "1h"), cpu_ms(text, str(task)),
                   cpu_ms("".join(lines[-100:]), "web", "--grep", "item", "-n", "100")) for _ in range(9)]
    merged, plain, search = map(statistics.median, zip(*rounds))
    yield ratio(f"CPU time of a merged log of {len(text) / 1e6:.0f} MB", merged, plain, "ms",
                f"last 100 matches: {search:.1f} ms; plain log", at_most=3)
