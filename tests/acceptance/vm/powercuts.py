#!/usr/bin/env python3
"""Cut a node's power at random times during its first boot and an update, and check that it recovers.

    powercuts.py IMAGE UPDATE BRAMBLE WORK [CUTS] [SEED]

UPDATE is another version for the same board, and BRAMBLE is a binary for this host.
One VM boots for the first time and is updated. At random times it is paused and its disk is copied, which
captures the state after a power cut. Another VM boots from each copy. Two run at a time, because each uses
one thread. The last line of output contains the measurements.
"""

import concurrent.futures
import json
import pathlib
import queue
import random
import subprocess
import sys
import threading
import time

from machine import STATUS, Machine, connected, fresh, lasting, slots, updated

DISK_BYTES = 2 << 30
SETTINGS = "[bramble]\nopen-api = true\n"
# The first boot continues well past the first API response: it grows the data partition and creates keys.
AFTER_ANSWER_SECONDS = 6
UPDATE_SECONDS_MAX = 1500
# Mean seconds between candidate times for a cut.
FIRST_BOOT_PAUSE, UPDATE_PAUSE = 0.3, 1.0


def say(text):
    print(text, flush=True)


class Victim:
    """A VM whose disk is copied at `count` random times. Reservoir sampling makes all times equally likely,
    however long the run takes."""

    def __init__(self, disk, work, draw):
        self.disk, self.work, self.draw = disk, work, draw
        self.node, self.still = None, 0.0
        # Held while the disk is copied or the boot loader writes to it.
        self.disk_is_mine = threading.Lock()

    def boot(self, network=None):
        with self.disk_is_mine:
            self.node = Machine(self.disk, self.work, network=network)
        return self.node

    def copies(self, name, count, pause, work):
        """Runs `work` and returns (its result, [(seconds since its start, copy)])."""
        kept, over = [None] * count, threading.Event()

        def copy():
            begun, seen = time.monotonic(), 0
            while not over.wait(self.draw.uniform(0, 2 * pause)):
                if self.node is None:
                    continue
                place = seen if seen < count else self.draw.randrange(seen + 1)
                seen += 1
                if place >= count:
                    continue
                path = self.work / f"{name}-{place}.img"
                with self.disk_is_mine, self.node.frozen():
                    at = time.monotonic()
                    subprocess.run(["cp", "--sparse=always", self.disk, path], check=True)
                    self.still += time.monotonic() - at
                kept[place] = (at - begun, path)

        with concurrent.futures.ThreadPoolExecutor() as beside:
            copying = beside.submit(copy)
            try:
                result = work()
            finally:
                over.set()
            copying.result()
        assert None not in kept, f"{name} finished before its power was cut {count} times"
        return result, kept


class Trial:
    """The cuts and measurements of one run."""

    def __init__(self, image, update, bramble, work, cuts, seed):
        self.image, self.update, self.bramble = image, update, bramble
        self.work, self.draw = pathlib.Path(work), random.Random(seed)
        self.first_boots, self.updates = cuts // 2, cuts - cuts // 2
        # Items are (phase, seconds into it, disk). None marks the end.
        self.cuts, self.failed = queue.SimpleQueue(), False
        self.measured = {}

    def directory(self, name):
        path = self.work / name
        path.mkdir(parents=True, exist_ok=True)
        return path

    def end(self):
        """Signals both threads to finish."""
        for _ in range(2):
            self.cuts.put(None)

    def new_disk(self, work):
        return fresh(self.image, work / "disk.img", DISK_BYTES, SETTINGS)

    def cut(self):
        """Boots and updates a node, and queues the copies of its disk."""
        work = self.directory("one")
        victim = Victim(self.new_disk(work), work, self.draw)

        def first_boot():
            with victim.boot() as node:
                node.wait(STATUS, connected)
                time.sleep(AFTER_ANSWER_SECONDS)

        def update():
            return updated(victim.boot, self.bramble, self.update, UPDATE_SECONDS_MAX)

        _, copies = victim.copies("first boot", self.first_boots, FIRST_BOOT_PAUSE, first_boot)
        for seconds, disk in copies:
            self.cuts.put(("first boot", seconds, disk))
        victim.node, victim.still = None, 0.0
        whole, copies = victim.copies("update", self.updates, UPDATE_PAUSE, update)
        self.measured["update_s"] = round(whole - victim.still, 1)
        say(f"update: {whole - victim.still:.1f} s, confirmed")
        for seconds, disk in copies:
            self.cuts.put(("update", seconds, disk))
        self.end()
        self.check_all(work)

    def measure(self):
        """Measures uninterrupted boots, then checks queued disks."""
        work = self.directory("other")
        disk = self.new_disk(work)
        with Machine(disk, work) as node:
            _, answered = node.wait(STATUS)
            _, whole = node.wait(STATUS, connected)
            say(f"first boot: API after {answered:.1f} s, agent after {whole:.1f} s")
        with Machine(disk, work) as node:
            _, again = node.wait(STATUS)
            say(f"second boot: API after {again:.1f} s")
        self.measured.update(first_boot_s=round(answered, 1), boot_s=round(again, 1))
        self.check_all(work)

    def check_all(self, work):
        while (cut := self.cuts.get()) is not None and not self.failed:
            self.check(*cut, work)

    def check(self, what, seconds, disk, work):
        """Checks that a node recovers from this disk."""
        before = lasting(disk)
        with Machine(disk, work) as node:
            node.wait(STATUS, connected)
            now = slots(node)
            # The running slot is intact. A slot on trial is not the default and rolls back automatically.
            assert now["lasting"] == before, (before, now)
            trial = now["trialSecondsLeft"] is not None
            assert trial == (now["slot"] != now["lasting"]), now
            text = f"{what} cut after {seconds:.1f} s: recovered on slot {now['slot']}"
        if trial:
            with Machine(disk, work) as node:
                node.wait(STATUS, connected)
                assert slots(node)["slot"] == before
            text += ", on trial, then rolled back automatically"
        say(text)
        disk.unlink()


def side_by_side(trial, *threads):
    """Runs both threads until they finish or one fails."""
    with concurrent.futures.ThreadPoolExecutor() as both:
        running = [both.submit(thread) for thread in threads]
        try:
            for one in concurrent.futures.as_completed(running):
                one.result()
        except BaseException:
            trial.failed = True
            trial.end()
            raise


def main():
    image, update, bramble, work = sys.argv[1:5]
    cuts = int(sys.argv[5]) if len(sys.argv) > 5 else 20
    seed = int(sys.argv[6]) if len(sys.argv) > 6 else random.SystemRandom().randrange(1 << 32)
    say(f"power cuts with seed {seed}")
    trial = Trial(image, update, bramble, work, cuts, seed)
    side_by_side(trial, trial.cut, trial.measure)
    say(json.dumps(trial.measured))


if __name__ == "__main__":
    main()
