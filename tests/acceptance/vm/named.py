#!/usr/bin/env python3
"""Resolve a node's address with multicast DNS, as a PC on its network would.

    named.py NAME OWN-ADDRESS       OWN-ADDRESS selects the network
"""

import socket
import struct
import sys

GROUP, PORT = "224.0.0.251", 5353
A_RECORD, INTERNET = 1, 1
TRIES, ANSWER_SECONDS = 30, 1


def main(name, own):
    label = b"".join(bytes([len(part)]) + part.encode() for part in (name, "local")) + b"\0"
    question = struct.pack(">6H", 0, 0, 1, 0, 0, 0) + label + struct.pack(">2H", A_RECORD, INTERNET)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as link:
        link.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        link.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(own))
        link.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP,
                        socket.inet_aton(GROUP) + socket.inet_aton(own))
        link.bind(("", PORT))
        link.settimeout(ANSWER_SECONDS)
        for _ in range(TRIES):
            link.sendto(question, (GROUP, PORT))
            try:
                while True:
                    answer = link.recv(9000)
                    # Its records follow the name: type, class, time to live, length, address.
                    at = answer.find(label) + len(label)
                    if answer[2] & 0x80 and at >= len(label) and answer[at:at + 2] == b"\0\1":
                        print(socket.inet_ntoa(answer[at + 10:at + 14]))
                        return
            except socket.timeout:
                pass
    sys.exit(f"no mDNS response for {name}.local")


if __name__ == "__main__":
    main(*sys.argv[1:])
