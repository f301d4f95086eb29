"""A mock of Cloudflare's API v4, written from its reference. It writes its TXT records to knot.

usage: cloudflare.py KNOT_SOCKET
"""

import http.server
import json
import subprocess
import sys
import urllib.parse
import uuid

ZONE = {"id": "023e105f4ecef8ad9ca31a8372d0c353", "name": "lab.test", "name_servers": ["127.0.0.1"]}
records: dict[str, dict] = {}


def change_zone(*arguments: str) -> None:
    for command in (["zone-begin", "lab.test"], arguments, ["zone-commit", "lab.test"]):
        subprocess.run(["knotc", "-s", sys.argv[1], *command], check=True)


class Api(http.server.BaseHTTPRequestHandler):
    def handle_call(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        query, path = (
            dict(urllib.parse.parse_qsl(url.query)),
            url.path.removeprefix("/client/v4").split("/")[1:],
        )
        if self.headers["Authorization"] != "Bearer right-token":
            return self.respond(403, None, {"code": 9109, "message": "Invalid access token"})
        # Every second segment of the path is an ID.
        request = self.command, path[::2]
        if request == ("GET", ["zones"]):
            result = [ZONE] if query["name"] == ZONE["name"] else []
        elif path[:2] != ["zones", ZONE["id"]]:
            return self.respond(404, None, {"code": 7003, "message": "Could not route"})
        elif request == ("GET", ["zones", "dns_records"]):
            result = [record for record in records.values() if record["name"] == query["name"]]
        elif request == ("POST", ["zones", "dns_records"]):
            result = json.loads(self.rfile.read(int(self.headers["Content-Length"]))) | {
                "id": uuid.uuid4().hex
            }
            records[result["id"]] = result
            change_zone(
                "zone-set",
                "lab.test",
                result["name"] + ".",
                str(result["ttl"]),
                result["type"],
                result["content"],
            )
        elif request == ("DELETE", ["zones", "dns_records"]):
            record, result = records.pop(path[3]), {"id": path[3]}
            change_zone("zone-unset", "lab.test", record["name"] + ".", "TXT", record["content"])
        else:
            return self.respond(404, None, {"code": 7000, "message": "No route for that URI"})
        return self.respond(200, result, None)

    def respond(self, status: int, result: object, error: object) -> None:
        self.send_response(status)
        self.end_headers()
        body = {
            "success": error is None,
            "errors": [error] if error else [],
            "messages": [],
            "result": result,
        }
        self.wfile.write(json.dumps(body).encode())

    do_GET = do_POST = do_DELETE = handle_call


http.server.HTTPServer(("127.0.0.1", 8054), Api).serve_forever()
