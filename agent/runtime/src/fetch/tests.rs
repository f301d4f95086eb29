use super::*;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

/// Serves the same few paths on every connection and counts requests.
async fn serve() -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                match stream.read_u8().await {
                    Ok(byte) => request.push(byte),
                    Err(_) => break,
                }
            }
            counter.fetch_add(1, Ordering::SeqCst);
            let path = String::from_utf8(request).unwrap();
            let path = path.split(' ').nth(1).unwrap_or_default().to_string();
            let response = response_for(&path);
            // The client may close the connection before it has read the whole response.
            let _ = tokio::io::AsyncWriteExt::write_all(&mut stream, &response).await;
        }
    });
    (address, requests)
}

fn response_for(path: &str) -> Vec<u8> {
    let ok = |body: &[u8]| {
        let head = format!(
            "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        [head.as_bytes(), body].concat()
    };
    match path {
        "/file" => ok(b"content"),
        "/app.tgz" => ok(&archive()),
        "/moved" => {
            b"HTTP/1.1 302 Found\r\nLocation: /file\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
                .to_vec()
        }
        "/broken" => b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nshort".to_vec(),
        "/huge" => b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999999\r\n\r\nx".to_vec(),
        _ => b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".to_vec(),
    }
}

fn archive() -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(5);
    header.set_mode(0o755);
    builder.append_data(&mut header, "bin/run", &b"hello"[..]).unwrap();
    let tar = builder.into_inner().unwrap();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), Default::default());
    gzip.write_all(&tar).unwrap();
    gzip.finish().unwrap()
}

struct Fixture {
    dir: TempDir,
    fetcher: Fetcher,
}

impl Fixture {
    fn new(allow_files: bool) -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("sandbox")).unwrap();
        let fetcher = Fetcher::open(&dir.path().join("fetch"), move || allow_files).unwrap();
        Fixture { dir, fetcher }
    }

    fn sandbox(&self) -> PathBuf {
        self.dir.path().join("sandbox")
    }

    async fn fetch(&self, artifact: Fetch) -> Result<(), String> {
        let fetched = self.fetcher.fetch(&[artifact], &self.sandbox(), &|_| {}).await;
        fetched.map_err(|error| bramble_core::error_chain::chain(&error))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.sandbox().join(name)).unwrap()
    }

    fn mode(&self, name: &str) -> u32 {
        std::fs::metadata(self.sandbox().join(name)).unwrap().permissions().mode() & 0o777
    }

    fn staged(&self) -> usize {
        std::fs::read_dir(self.dir.path().join("fetch/staging")).unwrap().count()
    }
}

fn artifact(uri: String) -> Fetch {
    Fetch { uri, extract: true, executable: false, cache: false, dest_path: None }
}

#[tokio::test]
async fn a_file_is_saved_under_its_name() {
    let (address, _) = serve().await;
    let fixture = Fixture::new(false);
    fixture.fetch(artifact(format!("http://{address}/moved"))).await.unwrap();
    assert_eq!((fixture.read("moved").as_str(), fixture.mode("moved")), ("content", 0o644));
    let renamed = Fetch {
        executable: true,
        dest_path: Some("bin/tool".into()),
        ..artifact(format!("http://{address}/file"))
    };
    fixture.fetch(renamed).await.unwrap();
    assert_eq!((fixture.read("bin/tool").as_str(), fixture.mode("bin/tool")), ("content", 0o755));
    assert_eq!(fixture.staged(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn archives_are_extracted_on_request() {
    bramble_skip::require_root();
    let (address, _) = serve().await;
    let fixture = Fixture::new(false);
    fixture.fetch(artifact(format!("http://{address}/app.tgz"))).await.unwrap();
    assert_eq!((fixture.read("bin/run").as_str(), fixture.mode("bin/run")), ("hello", 0o755));
    assert!(fixture.sandbox().join("app.tgz").exists());
    let fixture = Fixture::new(false);
    let unextracted = Fetch { extract: false, ..artifact(format!("http://{address}/app.tgz")) };
    fixture.fetch(unextracted).await.unwrap();
    assert!(!fixture.sandbox().join("bin").exists());
    assert_eq!(std::fs::read(fixture.sandbox().join("app.tgz")).unwrap(), archive());
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_cached_file_is_downloaded_once() {
    bramble_skip::require_root();
    let (address, requests) = serve().await;
    let fixture = Fixture::new(false);
    let cached = |path: &str| Fetch { cache: true, ..artifact(format!("http://{address}{path}")) };
    let second = Fetch { dest_path: Some("second".into()), ..cached("/file") };
    let (first, second_result) =
        tokio::join!(fixture.fetch(cached("/file")), fixture.fetch(second));
    assert_eq!((first, second_result), (Ok(()), Ok(())));
    // When a task writes to its file, the cached file does not change.
    std::fs::write(fixture.sandbox().join("file"), "changed").unwrap();
    fixture.fetch(cached("/file")).await.unwrap();
    assert_eq!(fixture.read("file"), "content");
    assert_eq!(requests.load(Ordering::SeqCst), 1);
    fixture.fetch(cached("/app.tgz")).await.unwrap();
    assert!(!fixture.sandbox().join("app.tgz").exists());
    assert_eq!((fixture.read("bin/run").as_str(), fixture.staged()), ("hello", 0));
}

#[tokio::test]
async fn a_failed_fetch_reports_the_reason() {
    let (address, _) = serve().await;
    let fixture = Fixture::new(false);
    let host_path = "/etc/hostname";
    for (uri, part) in [
        (format!("http://{address}/absent"), "404"),
        (format!("http://{address}/broken"), "download was interrupted"),
        (format!("http://{address}/huge"), "larger than"),
        (format!("http://{address}/"), "destPath"),
        ("hdfs://h/x".into(), "not supported"),
        (host_path.into(), "allow-host-volumes=true"),
        (format!("file://{host_path}"), "allow-host-volumes=true"),
    ] {
        let message = fixture.fetch(artifact(uri.clone())).await.unwrap_err();
        assert!(message.contains(part) && message.contains(&uri), "{uri}: {message}");
    }
    let out =
        Fetch { dest_path: Some("../x".into()), ..artifact(format!("http://{address}/file")) };
    let message = fixture.fetch(out).await.unwrap_err();
    assert!(message.contains("is not a path inside the sandbox"), "{message}");
    assert_eq!(fixture.staged(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn host_files_are_fetched_if_allowed() {
    bramble_skip::require_root();
    let fixture = Fixture::new(true);
    let file = fixture.dir.path().join("tool.tgz");
    std::fs::write(&file, archive()).unwrap();
    fixture.fetch(artifact(file.display().to_string())).await.unwrap();
    assert_eq!(fixture.read("bin/run"), "hello");
    fixture.fetch(artifact(format!("file://{}", file.display()))).await.unwrap();
    assert!(file.exists());
    let message =
        fixture.fetch(artifact(fixture.sandbox().display().to_string())).await.unwrap_err();
    assert!(message.contains("is not a regular file"), "{message}");
}

#[tokio::test]
async fn opening_removes_stale_staged_files() {
    let fixture = Fixture::new(false);
    let staging = fixture.dir.path().join("fetch/staging");
    std::fs::write(staging.join("half"), "x").unwrap();
    Fetcher::open(&fixture.dir.path().join("fetch"), || false).unwrap();
    assert_eq!(std::fs::read_dir(staging).unwrap().count(), 0);
}
