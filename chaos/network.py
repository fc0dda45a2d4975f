"""A network of its own for every run: namespaces on a bridge, which are gone with the process that made them.

The run enters namespaces for network, mounts and processes first, so it touches nothing of the machine, needs no cleaning up whatever
kills it, and several may run at once. Inside, each node has a namespace and an address; clients are on the bridge and reach all of
them, however the nodes are cut off from each other.
"""

import ctypes
import os
import signal
import subprocess
import sys

RUN = "/run"
# The address of the clients, and of all else that is no node.
BRIDGE = "10.77.0.254"
# Of sched.h and prctl.h.
NEW_MOUNTS, NEW_PROCESSES, NEW_NETWORK = 0x00020000, 0x20000000, 0x40000000
ENDS_WITH_PARENT = 1
# By which a run is ended.
ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def enter():
    """The rest of the program runs inside namespaces of its own, in a child. What stays outside hands signals on, and ends with it."""
    kernel = ctypes.CDLL(None, use_errno=True)
    if kernel.unshare(NEW_MOUNTS | NEW_PROCESSES | NEW_NETWORK) != 0:
        sys.exit("no namespaces can be made here: run it as root, or with --loopback and faults of processes only")
    signal.pthread_sigmask(signal.SIG_BLOCK, ENDING)
    child = os.fork()
    if child:
        for number in ENDING:
            signal.signal(number, lambda number, _: os.kill(child, number))
        signal.pthread_sigmask(signal.SIG_UNBLOCK, ENDING)
        os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) & 0xFF)
    kernel.prctl(ENDS_WITH_PARENT, signal.SIGKILL)
    # A terminal tells only those outside, or a signal would come twice.
    os.setsid()
    signal.pthread_sigmask(signal.SIG_UNBLOCK, ENDING)
    run("mount", "--make-rprivate", "/")
    run("mount", "-t", "proc", "proc", "/proc")


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout


def build(n_nodes):
    """The bridge with a namespace for each node; gives their names and addresses."""
    # What `ip` and `iptables` keep there is no business of the machine either, and drives are mounted there.
    run("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", RUN)
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "br0", "type", "bridge")
    run("ip", "addr", "add", f"{BRIDGE}/24", "dev", "br0")
    run("ip", "link", "set", "br0", "up")
    for n in range(1, n_nodes + 1):
        space = f"chaos-{n}"
        run("ip", "netns", "add", space)
        run("ip", "link", "add", f"v{n}", "type", "veth", "peer", "name", "e0", "netns", space)
        run("ip", "link", "set", f"v{n}", "master", "br0", "up")
        run("ip", "-n", space, "addr", "add", f"10.77.0.{n}/24", "dev", "e0")
        run("ip", "-n", space, "link", "set", "e0", "up")
        run("ip", "-n", space, "link", "set", "lo", "up")
        yield space, f"10.77.0.{n}"


def inside(space):
    """What begins a command that is to run in a node's namespace. It keeps the mounts of the run."""
    return ["nsenter", f"--net={RUN}/netns/{space}"]
