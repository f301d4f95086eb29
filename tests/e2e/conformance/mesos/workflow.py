"""A Toil workflow that sums squares in separate jobs."""

import os

from toil.common import Toil
from toil.job import Job


def square(number):
    assert "MESOS_EXECUTOR_ID" in os.environ, "the job does not run in an executor"
    return number * number


def total(numbers):
    return sum(numbers)


def fan_out(job):
    squares = [job.addChildFn(square, number).rv() for number in (2, 3, 4)]
    return job.addFollowOnFn(total, squares).rv()


if __name__ == "__main__":
    with Toil(Job.Runner.getDefaultArgumentParser().parse_args()) as toil:
        print("result", toil.start(Job.wrapJobFn(fan_out)))
