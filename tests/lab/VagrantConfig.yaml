# The lab's machines. Any of them, in any order: `vagrant up m1 a1 p1`, or without Vagrant
# `bramble-image lab up m1 a1 p1`. Every key may be left out.
#
#   type             full           votes and runs apps (where no type is given)
#                    master         votes only
#                    agent-private  runs apps
#                    agent-public   runs apps that accept the role slave_public
#                    boot           accepted and ignored: the lab needs no bootstrap machine
#   ip               address; all must be in one /24 (by default, VirtualBox allows only
#                    192.168.56.0/21). Default: the next free address from .200
#   cpus             1
#   memory           256, in MiB
#   memory-reserved  memory that is not offered to apps, in MiB; 0
#   aliases          hostnames for the machine's apps; currently only stored as an attribute
m1: {ip: 192.168.57.90, type: master}
m2: {ip: 192.168.57.95, type: master}
m3: {ip: 192.168.57.101, type: master}
a1: {ip: 192.168.57.111, memory: 384, memory-reserved: 96, type: agent-private}
a2: {ip: 192.168.57.121, memory: 384, memory-reserved: 96, type: agent-private}
p1:
  ip: 192.168.57.60
  memory: 384
  memory-reserved: 96
  type: agent-public
  aliases: [oinker.acme.test, spring.acme.test]
