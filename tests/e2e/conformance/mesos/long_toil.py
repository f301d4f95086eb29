"""A Toil workflow with one job for each gate."""

import sys

from toil.common import Toil
from toil.job import Job


def run(directory, gate):
    sys.path.insert(0, directory)
    import gates

    return gates.work(directory, "toil", gate)


def fan_out(job, directory, names):
    return [job.addChildFn(run, directory, gate).rv() for gate in names]


if __name__ == "__main__":
    parser = Job.Runner.getDefaultArgumentParser()
    parser.add_argument("--directory")
    parser.add_argument("--gates", nargs="+")
    options = parser.parse_args()
    with Toil(options) as toil:
        assert toil.start(Job.wrapJobFn(fan_out, options.directory, options.gates)) == options.gates
