//! Parsing of lab config files, and the errors for invalid ones.

use super::*;

fn read(text: &str) -> Vec<Machine> {
    parse(text, "f.yaml").unwrap()
}

#[test]
fn missing_keys_use_defaults() {
    let text = "m1:\na1: {type: agent-private, ip: 10.1.2.200}\nb0: {type: boot}\nm4: {}\n\
                7: {aliases: [1.test]}\n";
    let machines = read(text);
    let names: Vec<_> = machines.iter().map(|machine| machine.name.as_str()).collect();
    assert_eq!(names, ["m1", "a1", "m4", "7"]);
    let first = Machine {
        name: "m1".into(),
        ip: Ipv4Addr::new(10, 1, 2, 201),
        cpus: 1,
        memory_mib: 256,
        reserved_mib: 0,
        kind: Kind::Full,
        aliases: Vec::new(),
    };
    assert_eq!(machines[0], first);
    assert_eq!((machines[1].ip, machines[1].kind.role()), (Ipv4Addr::new(10, 1, 2, 200), "agent"));
    assert_eq!((machines[2].ip, machines[2].kind.role()), (Ipv4Addr::new(10, 1, 2, 202), "auto"));
    assert_eq!(machines[3].aliases, ["1.test"]);
    assert_eq!(read("m1: {}")[0].ip, Ipv4Addr::new(192, 168, 57, 200));
    assert_eq!(read("m1: {ip: , cpus: }")[0].cpus, 1);
}

#[test]
fn the_example_is_valid() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/lab/VagrantConfig.yaml");
    let machines = super::read(Path::new(path)).unwrap();
    let voters = machines.iter().filter(|machine| machine.kind.is_voter()).count();
    assert_eq!((machines.len(), voters), (6, 3));
    let p1 = machines.last().unwrap();
    assert_eq!((p1.name.as_str(), p1.kind, p1.memory_mib), ("p1", Kind::AgentPublic, 384));
    assert_eq!(p1.aliases, ["oinker.acme.test", "spring.acme.test"]);
}

#[test]
fn every_mistake_is_reported_with_its_location_and_a_fix() {
    for (text, expected) in [
        ("", "m1: {type: master}"),
        ("{}", "m1: {type: master}"),
        ("[1]", "m1: {type: master}"),
        ("m1: [1]", "m1: expected {key"),
        ("m_1: {}", "m_1: a name"),
        ("m1: {colour: red}", "m1: unknown key colour; valid keys: ip, cpus"),
        ("m1: {ip: 1.2.3}", "m1: ip is \"1.2.3\"; use an IPv4"),
        ("m1: {ip: 7}", "ip is 7"),
        ("m1: {ip: 1.2.3.0}", "ip is \"1.2.3.0\""),
        ("m1: {ip: 1.2.3.4/24}", "ip is"),
        ("m1: {cpus: 0}", "cpus is 0; use a number from 1 to"),
        ("m1: {cpus: many}", "cpus is \"many\""),
        ("m1: {cpus: 1.5}", "cpus is 1.5"),
        ("m1: {memory: 64}", "memory is 64; use a number from 128 to"),
        ("m1: {memory: [1]}", "memory is a list"),
        ("m1: {memory-reserved: 256}", "memory-reserved is 256; it must be less than the 256"),
        ("m1: {type: slave}", "type is \"slave\"; use one of full, master"),
        ("m1: {aliases: x}", "aliases is \"x\"; use a list"),
        ("m1: {aliases: [a b]}", "aliases is a list"),
        ("a: {ip: 10.0.0.2}\nb: {ip: 10.0.0.2}", "10.0.0.2 is assigned to two"),
        ("a: {ip: 10.0.0.2}\nb: {ip: 10.0.1.2}", "10.0.0.0 and 10.0.1.0"),
        ("a: {}\na: {}", "duplicate"),
        ("a: {\n", "f.yaml"),
    ] {
        let message = parse(text, "f.yaml").unwrap_err().to_string();
        assert!(
            message.contains(expected) && message.starts_with("f.yaml: "),
            "{text:?} failed with {message:?}"
        );
    }
    let too_many: String = (0..56).map(|n| format!("m{n}: {{}}\n")).collect();
    assert!(parse(&too_many, "f").unwrap_err().to_string().contains("no free address for m55"));
}

#[test]
fn legacy_keys_are_ignored() {
    let text = "m1: {box: debian/bookworm64, box-url: 'http://x/y', box-version: '1', memory: 512}";
    assert_eq!(parse(text, "f.yaml").unwrap()[0].memory_mib, 512);
    assert!(text.lines().any(has_old_key) && !has_old_key("m1: {aliases: [box.test]}"));
}
