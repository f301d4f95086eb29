"""Prints the license notices of everything that is linked into bramble's programs."""

import collections
import json
import pathlib
import subprocess

TOP = pathlib.Path(__file__).resolve().parents[1]
PROGRAMS = ("bramble", "bramble-client", "bramble-image", "bramble-init")
NOTICE_PREFIXES = ("license", "licence", "copying", "copyright", "notice", "unlicense")
# The C libraries in the static binaries, and the licenses to which their notices refer.
LIBRARIES = ("libc6", "libseccomp2")
COMMON_LICENSES = ("LGPL-2.1",)


def output(*command: str) -> str:
    return subprocess.run(command, cwd=TOP, check=True, stdout=subprocess.PIPE, text=True).stdout


def crates() -> list[dict[str, str]]:
    """Returns the third-party crates that the programs use on any platform."""
    packages = [word for name in PROGRAMS for word in ("--package", name)]
    tree = output("cargo", "tree", "--locked", "--target", "all", "--edges", "normal,no-proc-macro",
                  "--prefix", "none", *packages)
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version", "1"))
    return [crate for crate in metadata["packages"]
            if crate["source"] and (crate["name"], f"v{crate['version']}") in used]


def main() -> None:
    notices: dict[str, list[str]] = collections.defaultdict(list)

    def add(name: str, path: pathlib.Path) -> None:
        notices[path.read_text(errors="replace").strip()].append(name)

    print("bramble's programs contain the Rust standard library (MIT OR Apache-2.0), and these crates")
    print("from crates.io and libraries from Debian, where their source code is available.\n")
    add("bramble", TOP / "cross/packaging/deb/copyright")
    for crate in crates():
        name = f"{crate['name']} {crate['version']}"
        print(f"{name}: {crate['license']}")
        for path in sorted(pathlib.Path(crate["manifest_path"]).parent.iterdir()):
            if path.is_file() and path.name.lower().startswith(NOTICE_PREFIXES):
                add(name, path)
    for library in LIBRARIES:
        sources = output("dpkg-query", "--show", "--showformat", r"${source:Package} ${source:Version}\n",
                         library)
        print(*sorted(set(sources.splitlines())), sep="\n")
        add(library, pathlib.Path("/usr/share/doc", library, "copyright"))
    for name in COMMON_LICENSES:
        add(name, pathlib.Path("/usr/share/common-licenses", name))
    for text, names in notices.items():
        print(f"\n===== {', '.join(names)} =====\n\n{text}")


if __name__ == "__main__":
    main()
