//! A site downloads an image once, also if its uplink fails during the download.

use super::{app, push, speaker};
use bramble_tests::{Node, Protection, RunningRegistry, e2e, eventually, require_registry};
use serde_json::json;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Barrier, Mutex};
use std::time::Duration;

const LAYER_BYTES: usize = 8 << 20;
const NODES: usize = 3;
/// A connection stalls after this many bytes, until each node has one that does.
const BYTES_BEFORE_OUTAGE: usize = 100_000;
/// With chunks of 16 kB, the link carries 16 Mbit/s.
const CHUNK_TIME: Duration = Duration::from_millis(8);

struct Uplink {
    outage: Barrier,
    stalled: AtomicUsize,
    /// Locked while a chunk is in transit.
    bytes: Mutex<usize>,
}

impl Uplink {
    fn relay(&self, mut client: TcpStream) -> io::Result<()> {
        let mut registry = TcpStream::connect("127.0.0.1:5000")?;
        let (mut requests, mut forwarded) = (client.try_clone()?, registry.try_clone()?);
        std::thread::spawn(move || io::copy(&mut requests, &mut forwarded));
        let (mut chunk, mut total) = ([0; 16_000], 0);
        while let count @ 1.. = registry.read(&mut chunk)? {
            let was_before = total < BYTES_BEFORE_OUTAGE;
            total += count;
            if was_before
                && total >= BYTES_BEFORE_OUTAGE
                && self.stalled.fetch_add(1, SeqCst) < NODES
            {
                self.outage.wait();
            }
            let mut bytes = self.bytes.lock().unwrap();
            std::thread::park_timeout(CHUNK_TIME);
            *bytes += count;
            drop(bytes);
            client.write_all(&chunk[..count])?;
        }
        client.shutdown(std::net::Shutdown::Both)
    }
}

#[e2e(full, slots = 2, seconds = 60)]
fn three_nodes_download_an_image_once_across_an_outage() {
    require_registry();
    let node = Node::start();
    let _agents = ["b", "c"].map(|name| node.add_joined_agent(&node, name, "127.0.0.1:7443", &[]));
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    let mut noise = vec![0; LAYER_BYTES];
    std::fs::File::open("/dev/urandom").unwrap().read_exact(&mut noise).unwrap();
    push(&node, &speaker("once").file("noise", &noise), &registry.image("large:1"), &[]);
    let uplink =
        Arc::new(Uplink { outage: Barrier::new(NODES), stalled: 0.into(), bytes: 0.into() });
    node.in_network(|| {
        let (listener, uplink) = (TcpListener::bind("127.0.0.1:5001").unwrap(), uplink.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let uplink = uplink.clone();
                std::thread::spawn(move || uplink.relay(client));
            }
        });
    });
    let mut app = app("once", "127.0.0.1:5001/large:1");
    (app["instances"], app["constraints"]) = (NODES.into(), json!([["hostname", "UNIQUE"]]));
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    eventually("a stalled pull on each node", || {
        (uplink.stalled.load(SeqCst) >= NODES).then_some(())
    });
    node.running("once", NODES);
    let bytes = *uplink.bytes.lock().unwrap();
    assert!((LAYER_BYTES..LAYER_BYTES * 2).contains(&bytes), "{bytes} bytes");
}
