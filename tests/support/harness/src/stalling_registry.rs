//! A registry from which an image can be looked up, but never pulled.

use crate::{Node, host_architecture, sha256};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

/// Serves every image's manifest and configuration at `address`, and never sends its layer.
pub fn start_stalling_registry(node: &Node, address: &'static str) {
    let listener = node.in_network(move || TcpListener::bind(address)).expect("the port is free");
    let digest = |content: &str| format!("sha256:{}", sha256(content.as_bytes()));
    let config =
        json!({"architecture": host_architecture(), "os": "linux", "config": {"Cmd": ["true"]},
        "rootfs": {"type": "layers", "diff_ids": [digest("layer")]}})
        .to_string();
    let descriptor = |kind: &str, content: &str| {
        let kind = format!("application/vnd.oci.image.{kind}");
        json!({"mediaType": kind, "digest": digest(content), "size": content.len()})
    };
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({"schemaVersion": 2, "mediaType": kind,
        "config": descriptor("config.v1+json", &config), "layers": [descriptor("layer.v1.tar", "layer")]})
    .to_string();
    std::thread::spawn(move || {
        let mut stalled = Vec::new();
        for mut client in listener.incoming().flatten() {
            let mut reader = BufReader::new(&client);
            // A client that tries TLS first sends no request line.
            if !reader.fill_buf().is_ok_and(|data| data.first().is_some_and(u8::is_ascii_uppercase))
            {
                continue;
            }
            let lines = reader.lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            if head.contains(&digest("layer")) {
                stalled.push(client);
                continue;
            }
            let body = if head.contains("/blobs/") { &config } else { &manifest };
            let _client_is_gone = write!(
                client,
                "HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            );
        }
    });
}
