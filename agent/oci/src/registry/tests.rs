//! Pulls from a fake registry, and checks that nothing unverified is stored.

use super::fake::{Access, BASIC, Failure, FakeRegistry};
use super::*;
use crate::model::OCI_INDEX;
use crate::testing::*;
use bramble_skip::require_root;
use serde_json::json;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The members of a layout as a registry serves them; `tags` maps tags to digests of manifests.
fn serve(members: &Members, tags: &[(&str, &str)]) -> Members {
    let mut routes = Members::new();
    for (path, data) in members {
        let Some(hex) = path.strip_prefix("blobs/sha256/") else { continue };
        routes.insert(format!("library/app/blobs/sha256:{hex}"), data.clone());
        routes.insert(format!("library/app/manifests/sha256:{hex}"), data.clone());
    }
    for (tag, digest) in tags {
        let data = routes[&format!("library/app/manifests/{digest}")].clone();
        routes.insert(format!("library/app/manifests/{tag}"), data);
    }
    routes
}

/// Returns the sample image as `app:latest`, its manifest digest and the path of its lower layer.
pub(super) fn sample(compress: fn(&[u8]) -> Vec<u8>) -> (Members, String, String) {
    let image = TestImage::sample();
    let mut members = Members::new();
    let entry = image_blobs(&mut members, &image, compress);
    let digest = entry["digest"].as_str().unwrap().to_owned();
    let layer = format!("library/app/blobs/{}", Digest::of(&compress(&image.layers[0])));
    (serve(&members, &[("latest", &digest)]), digest, layer)
}

pub(super) fn registry(dir: &std::path::Path, login: bool, address: SocketAddr) -> Registry {
    let docker_config = login.then(|| {
        let path = dir.join("config.json");
        let auths = json!({"auths": {address.to_string(): {"auth": "dXNlcjpwYXNz"}}});
        std::fs::write(&path, auths.to_string()).unwrap();
        path
    });
    Registry::new(RegistryConfig { insecure_registries: Vec::new(), docker_config, http_client })
}

fn http_client(_: &Connection<'_>) -> reqwest::ClientBuilder {
    #[expect(deprecated, reason = "bramble uses ring; see FastCipher::provider")]
    let _already_installed = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}

pub(super) struct Fixture {
    pub dir: tempfile::TempDir,
    pub store: Arc<Store>,
}

impl Fixture {
    pub fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(&dir.path().join("store")).unwrap();
        Fixture { dir, store }
    }

    pub async fn pull(
        &self,
        fake: &FakeRegistry,
        login: bool,
        version: &str,
    ) -> Result<Image, PullError> {
        let registry = registry(self.dir.path(), login, fake.address);
        registry.pull(&self.store, &fake.name(version), None, &|_| {}).await
    }

    /// Lists the store without its partial downloads.
    fn content(&self) -> Vec<String> {
        listing(self.store.root()).into_iter().filter(|line| !line.contains("/partial/")).collect()
    }

    /// Runs a pull that must fail, and checks that the store is unchanged.
    async fn refused(
        &self,
        fake: &FakeRegistry,
        login: bool,
        version: &str,
    ) -> (PullError, String) {
        let before = self.content();
        let error = self.pull(fake, login, version).await.expect_err("must be refused");
        assert_eq!(self.content(), before, "left behind after {error}");
        let text = chain(&error);
        (error, text)
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn pulls_with_every_auth_scheme_and_compression() {
    require_root();
    let cases = [
        (Access::Anonymous, false, gzip as fn(&[u8]) -> Vec<u8>),
        (Access::Anonymous, true, zstd),
        (Access::Basic, true, plain),
        (Access::Bearer { login: false }, false, gzip),
        (Access::Bearer { login: true }, true, gzip),
    ];
    for (access, login, compress) in cases {
        let (members, digest, _) = sample(compress);
        let fake = FakeRegistry::start(access, &members, &[]).await;
        let fixture = Fixture::new();
        let image = fixture.pull(&fake, login, "").await.unwrap();
        assert_eq!(image.digest.to_string(), digest);
        assert_eq!(image.reference, fake.name(":latest").to_string());
        assert_eq!(fixture.store.find(&fake.name("")).as_ref(), Some(&image));
        let dirs = fixture.store.layer_dirs(&image);
        assert_eq!(std::fs::read(dirs[0].join("new")).unwrap(), b"new");
        assert_eq!(std::fs::read(dirs[1].join("etc/kept")).unwrap(), b"kept");
        let remaining = listing(fixture.store.root());
        assert!(!remaining.iter().any(|line| line.contains("pending")), "{remaining:?}");
        assert_eq!(std::fs::read_dir(fixture.store.root().join("tmp")).unwrap().count(), 0);
        // A second pull only compares the digest.
        let downloads = fake.count("GET /v2/");
        assert_eq!(fixture.pull(&fake, login, "").await.unwrap(), image);
        assert_eq!(fake.count("GET /v2/"), downloads, "{:?}", fake.requests);
        assert!(fake.count("HEAD /v2/") > 0);
        // The image can also be pulled by digest.
        let by_digest = fixture.pull(&fake, login, &format!("@{digest}")).await.unwrap();
        assert_eq!(by_digest.digest.to_string(), digest);
    }
}

#[tokio::test]
async fn missing_credentials_are_reported() {
    for (access, login) in [(Access::Basic, false), (Access::Bearer { login: true }, false)] {
        let (members, _, _) = sample(gzip);
        let fake = FakeRegistry::start(access, &members, &[]).await;
        let (error, text) = Fixture::new().refused(&fake, login, "").await;
        assert!(matches!(error, PullError::Denied { status: 401, .. }), "{text}");
        assert!(text.contains("needs other credentials"), "{text}");
        assert!(!error.is_transient());
    }
}

#[tokio::test]
async fn missing_images_and_layers_are_reported() {
    let (members, _, layer) = sample(gzip);
    let fake = FakeRegistry::start(Access::Anonymous, &members, &[]).await;
    let (error, text) = Fixture::new().refused(&fake, false, ":nope").await;
    assert!(matches!(error, PullError::NotFound { status: 404, .. }), "{text}");
    let expected = format!(
        "image {} does not exist at registry {} (status 404)",
        fake.name(":nope"),
        fake.address
    );
    assert_eq!(text, expected);
    assert_eq!(fake.count("manifests/nope"), 1, "a 404 is not retried");
    // A manifest whose layer is missing.
    let mut incomplete = members;
    incomplete.remove(&layer);
    let fake = FakeRegistry::start(Access::Anonymous, &incomplete, &[]).await;
    let (error, text) = Fixture::new().refused(&fake, false, "").await;
    assert!(
        matches!(&error, PullError::BlobMissing { blob, .. } if layer.ends_with(blob)),
        "{text}"
    );
}

#[tokio::test]
async fn an_unreachable_registry_is_reported() {
    let fixture = Fixture::new();
    // No concurrent test is assigned this port.
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let reference: ImageReference = format!("{address}/library/app").parse().unwrap();
    let registry = registry(fixture.dir.path(), false, address);
    let error = registry.pull(&fixture.store, &reference, None, &|_| {}).await.unwrap_err();
    assert!(matches!(error, PullError::Unreachable { .. }), "{error}");
    assert!(error.is_transient() && error.to_string().contains(&address.to_string()));
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_right_platform_is_chosen() {
    require_root();
    let host = Platform::host();
    let mut members = Members::new();
    let mut entry = |content: &str, platform: &Platform| {
        let layer = Tar::new().file("f", content).done();
        let image = TestImage::new(&platform.architecture, vec![layer]);
        let mut entry = image_blobs(&mut members, &image, gzip);
        entry["platform"] = json!({"os": platform.os, "architecture": platform.architecture,
                                   "variant": platform.variant});
        entry
    };
    let foreign = Platform::new("linux", "s390x", None);
    let entries = [
        entry("windows", &Platform::new("windows", &host.architecture, None)),
        entry("foreign", &foreign),
        entry("right", &host),
    ];
    let mut index = |entries: &[serde_json::Value]| {
        let text = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries});
        let text = text.to_string();
        descriptor(&mut members, OCI_INDEX, text.as_bytes())["digest"].as_str().unwrap().to_owned()
    };
    let (all, foreign_only) = (index(&entries), index(&entries[..2]));
    let routes = serve(&members, &[("latest", &all), ("none", &foreign_only)]);
    let fake = FakeRegistry::start(Access::Anonymous, &routes, &[]).await;
    let fixture = Fixture::new();
    let image = fixture.pull(&fake, false, "").await.unwrap();
    assert_eq!(image.digest.to_string(), entries[2]["digest"]);
    assert_eq!(image.index_digest.as_ref().unwrap().to_string(), all);
    assert_eq!(std::fs::read(fixture.store.layer_dirs(&image)[0].join("f")).unwrap(), b"right");
    assert_eq!(fixture.store.find(&fake.name(&format!("@{all}"))), Some(image));
    let (_, text) = fixture.refused(&fake, false, ":none").await;
    assert!(text.contains(&format!("no image for platform {host}")), "{text}");
    assert!(text.contains("linux/s390x"), "{text}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn corrupt_content_is_refused() {
    require_root();
    let (members, digest, layer) = sample(gzip);
    let config = format!("library/app/blobs/{}", Digest::of(&TestImage::sample().config));
    let by_digest = format!("@{digest}");
    let manifest = format!("library/app/manifests/{digest}");
    let corrupted = |path: &str, change: fn(&mut Vec<u8>)| {
        let mut members = members.clone();
        change(members.get_mut(path).unwrap());
        members
    };
    let cases = [
        (corrupted(&layer, |data| data[30] ^= 1), "", ", expected "),
        (corrupted(&layer, |data| data.push(0)), "", ", expected "),
        (corrupted(&layer, |data| data.truncate(40)), "", ", expected "),
        (corrupted(&config, |data| *data = b"{}".to_vec()), "", ", expected "),
        (corrupted(&manifest, |data| data.push(b' ')), by_digest.as_str(), "igest"),
        (corrupted("library/app/manifests/latest", |data| data.truncate(9)), "", "as JSON"),
        (
            corrupted("library/app/manifests/latest", |data| *data = b"{}".to_vec()),
            "",
            "schema version",
        ),
    ];
    for (number, (members, version, part)) in cases.into_iter().enumerate() {
        let fake = FakeRegistry::start(Access::Anonymous, &members, &[]).await;
        let (error, text) = Fixture::new().refused(&fake, false, version).await;
        assert!(text.contains(part), "case {number}: {text}");
        assert!(!error.is_transient(), "case {number}: {text}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn broken_transfers_are_resumed_and_bounded() {
    require_root();
    use Failure::{Half, Unavailable};
    let (members, _, layer) = sample(plain);
    let manifest = "library/app/manifests/latest";
    let failures = [(manifest, &[Unavailable][..]), (&layer, &[Unavailable, Half])];
    let fake = FakeRegistry::start(Access::Anonymous, &members, &failures).await;
    let fixture = Fixture::new();
    fixture.pull(&fake, false, "").await.unwrap();
    let half = members[&layer].len() / 2;
    assert_eq!(fake.count(&format!("/v2/{layer} bytes={half}-")), 1, "{:?}", fake.requests);
    assert_eq!(fake.count(&layer), 3);

    let fake =
        FakeRegistry::start(Access::Anonymous, &members, &[(manifest, &[Unavailable; 9])]).await;
    let (error, text) = Fixture::new().refused(&fake, false, "").await;
    assert!(matches!(error, PullError::Status { status: 503, .. }), "{text}");
    assert_eq!(fake.count(manifest), 1 + transfer::DOCUMENT_RETRY_DELAYS_MS.len());
}

#[tokio::test]
#[ignore = "needs root"]
async fn rate_limits_and_token_errors_are_retried_by_status_and_header() {
    require_root();
    let (members, _, _) = sample(gzip);
    let manifest = "library/app/manifests/latest";
    let failures = [(manifest, &[Failure::Limited("1")][..]), ("token", &[Failure::Unavailable])];
    let fake = FakeRegistry::start(Access::Bearer { login: false }, &members, &failures).await;
    let started_at = Instant::now();
    Fixture::new().pull(&fake, false, "").await.unwrap();
    assert!(started_at.elapsed() >= Duration::from_secs(1), "retried before Retry-After");

    let failures = [(manifest, &[Failure::Limited("3600")][..])];
    let fake = FakeRegistry::start(Access::Anonymous, &members, &failures).await;
    let (_, text) = Fixture::new().refused(&fake, false, "").await;
    assert!(text.contains("rate-limiting") && text.contains("in 3600 s"), "{text}");
    assert_eq!(fake.count(manifest), 1);

    let failures = [("token", &[Failure::Unavailable; 9][..])];
    let fake = FakeRegistry::start(Access::Bearer { login: false }, &members, &failures).await;
    let (error, text) = Fixture::new().refused(&fake, false, "").await;
    assert!(matches!(error, PullError::Token { status: 503, .. }), "{text}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_layers_of_a_dropped_pull_are_collected() {
    require_root();
    let (members, _, layer) = sample(gzip);
    let fake =
        FakeRegistry::start(Access::Anonymous, &members, &[(&layer, &[Failure::Stall])]).await;
    let fixture = Fixture::new();
    let before = fixture.content();
    let (unpacking, mut progress_rx) = tokio::sync::mpsc::unbounded_channel();
    let progress = move |line: String| unpacking.send(line).unwrap();
    let registry = registry(fixture.dir.path(), false, fake.address);
    let reference = fake.name("");
    tokio::select! {
        result = registry.pull(&fixture.store, &reference, None, &progress) => panic!("{result:?}"),
        // The upper layer is being unpacked while the lower one stalls.
        () = async { while !progress_rx.recv().await.unwrap().ends_with("unpacking") {} } => {}
    }
    registry.collect_garbage(&fixture.store, true);
    // Work in progress holds the store until it finishes.
    while Arc::strong_count(&fixture.store) > 1 {
        tokio::task::yield_now().await;
    }
    assert_eq!(fixture.content(), before);
    // The dropped pull has released its locks.
    fixture.pull(&fake, false, "").await.unwrap();
}

#[test]
fn tls_verification_is_skipped_only_for_insecure_registries() {
    let registry = Registry::new(RegistryConfig {
        insecure_registries: vec!["10.0.0.1:5000".into(), "pi.local".into()],
        docker_config: None,
        http_client,
    });
    let cases = [
        ("localhost", true),
        ("localhost:5000", true),
        ("127.1.2.3:80", true),
        ("[::1]:5000", true),
        ("10.0.0.1:5000", true),
        ("10.0.0.1:5001", false),
        ("pi.local", true),
        ("pi.local:5000", true),
        ("docker.io", false),
        ("localhost.evil.local", false),
        ("[::2]:5000", false),
    ];
    for (name, expected) in cases {
        assert_eq!(connect::is_insecure(&registry.config, name), expected, "{name}");
    }
}

/// Pulls the sample image repeatedly with one client, as a task that restarts does.
async fn attempts(
    fake: &FakeRegistry,
    fixture: &Fixture,
    count: usize,
) -> Result<Image, PullError> {
    let (registry, name) = (registry(fixture.dir.path(), false, fake.address), fake.name(""));
    for _ in 1..count {
        registry.pull(&fixture.store, &name, None, &|_| {}).await.unwrap_err();
    }
    registry.pull(&fixture.store, &name, None, &|_| {}).await
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_download_continues_while_it_progresses_and_in_the_next_pull() {
    require_root();
    let (members, _, layer) = sample(plain);
    let failures = [&[Failure::Cut; 20][..], &[Failure::Forbidden; 2]].concat();
    let fake = FakeRegistry::start(Access::Anonymous, &members, &[(&layer, &failures)]).await;
    attempts(&fake, &Fixture::new(), 2).await.unwrap();
    assert_eq!(fake.count(&format!("{layer} bytes=200-")), 2, "{:?}", fake.requests);
    assert_eq!(fake.count("GET /v2/library/app/manifests"), 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_image_that_does_not_fit_is_downloaded_once() {
    require_root();
    let (members, _, _) = sample(gzip);
    let fake = FakeRegistry::start(Access::Anonymous, &members, &[]).await;
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open_limited(dir.path(), Some(1_000)).unwrap();
    let error = attempts(&fake, &Fixture { dir, store }, 5).await.unwrap_err();
    assert!(chain(&error).contains("not enough disk space"), "{error}");
    assert!(fake.count("GET") <= 4, "{:?}", fake.requests);
}

#[tokio::test]
async fn a_layer_that_is_larger_than_the_free_space_is_not_requested() {
    let (fake, layer) = with_one_large_layer(&[]).await;
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open_limited(dir.path(), Some(500_000)).unwrap();
    let error = attempts(&fake, &Fixture { dir, store }, 1).await.unwrap_err();
    assert!(chain(&error).contains("not enough disk space"), "{error}");
    assert_eq!(fake.count(&layer), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_slow_download_reports_its_bytes() {
    require_root();
    let (fake, _) = with_one_large_layer(&[Failure::Stall]).await;
    let (fixture, name) = (Fixture::new(), fake.name(""));
    let registry = registry(fixture.dir.path(), false, fake.address);
    let (sender, mut reports) = tokio::sync::watch::channel(String::new());
    let progress = |text| drop(sender.send_replace(text));
    tokio::select! {
        result = registry.pull(&fixture.store, &name, None, &progress) => panic!("{result:?}"),
        _ = reports.wait_for(|text| text.ends_with("downloaded 0.5 of 1.1 MB")) => {}
    }
}

/// Serves an image with an uncompressed layer of 1 MiB. Also returns that layer's path.
async fn with_one_large_layer(failures: &[Failure]) -> (std::sync::Arc<FakeRegistry>, String) {
    let large = Tar::new().file("large", "x".repeat(1 << 20)).done();
    let path = format!("library/app/blobs/{}", Digest::of(&large));
    let mut members = Members::new();
    let image = TestImage::new(&Platform::host().architecture, vec![large]);
    let entry = image_blobs(&mut members, &image, plain);
    let members = serve(&members, &[("latest", entry["digest"].as_str().unwrap())]);
    (FakeRegistry::start(Access::Anonymous, &members, &[(&path, failures)]).await, path)
}

#[tokio::test]
async fn a_rate_limit_holds_for_later_pulls() {
    let failures = [("library/app/manifests/latest", &[Failure::Limited("3600")][..])];
    let fake = FakeRegistry::start(Access::Anonymous, &sample(gzip).0, &failures).await;
    let error = attempts(&fake, &Fixture::new(), 5).await.unwrap_err();
    assert!(matches!(error, PullError::BackingOff { .. }), "{error}");
    assert_eq!(fake.count("/v2/"), 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn layers_unpack_during_their_download_and_do_not_wait_for_earlier_ones() {
    require_root();
    let large = Tar::new().file("early", "1").file("large", "x".repeat(1 << 20)).done();
    let stalled = format!("library/app/blobs/{}", Digest::of(&large));
    let small = (0..5).map(|number| Tar::new().file(&format!("small{number}"), "1").done());
    let image =
        TestImage::new(&Platform::host().architecture, [large].into_iter().chain(small).collect());
    let mut members = Members::new();
    let entry = image_blobs(&mut members, &image, plain);
    let members = serve(&members, &[("latest", entry["digest"].as_str().unwrap())]);
    let fake =
        FakeRegistry::start(Access::Anonymous, &members, &[(&stalled, &[Failure::Stall])]).await;
    let fixture = Fixture::new();
    let exists = |pattern: &str| {
        let find = format!("ls {}/{pattern}", fixture.store.root().display());
        std::process::Command::new("sh").args(["-c", &find]).output().unwrap().status.success()
    };
    let observe = async {
        while !(exists("tmp/*/*/early") && exists("layers/*/small4")) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(!exists("layers/*/early"), "an unverified layer is in the store");
    };
    tokio::select! {
        result = fixture.pull(&fake, false, "") => panic!("{result:?}"),
        () = observe => {}
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_download_that_starts_over_is_unpacked_again() {
    require_root();
    let (members, _, layer) = sample(plain);
    let failures = [(&*layer, &[Failure::Half, Failure::IgnoredRange][..])];
    let fake = FakeRegistry::start(Access::Anonymous, &members, &failures).await;
    let fixture = Fixture::new();
    let image = fixture.pull(&fake, false, "").await.unwrap();
    let lower = &fixture.store.layer_dirs(&image)[1];
    assert_eq!(std::fs::read(lower.join("etc/kept")).unwrap(), b"kept");
    assert_eq!(fake.count(&layer), 2);
}

/// Returns the settings with the login `user` for a registry.
fn shared_login(address: SocketAddr, password: &str) -> SharedAccess {
    let logins = [(address.to_string(), ("user".into(), password.into()))].into();
    SharedAccess { logins, ..<_>::default() }
}

#[tokio::test]
async fn a_shared_login_is_checked_and_used() {
    for access in [Access::Basic, Access::Bearer { login: true }] {
        let fake = FakeRegistry::start(access, &sample(gzip).0, &[]).await;
        let (fixture, server) = (Fixture::new(), fake.address.to_string());
        let (registry, name) = (registry(fixture.dir.path(), false, fake.address), fake.name(""));
        registry.check(&SharedAccess::default(), &server).await.unwrap();
        let wrong =
            registry.check(&shared_login(fake.address, "wrong"), &server).await.unwrap_err();
        assert!(wrong.without_image().contains("refused the user name or password"), "{wrong}");
        registry.check(&shared_login(fake.address, "pass"), &server).await.unwrap();

        let denied = registry.inspect(&fixture.store, &name, None).await.unwrap_err().to_string();
        assert!(denied.contains(&format!("`bramble registry login {server}`")), "{denied}");
        registry.share(shared_login(fake.address, "pass"));
        registry.inspect(&fixture.store, &name, None).await.unwrap();
    }
    let registry = registry("/".as_ref(), false, ([127, 0, 0, 1], 1).into());
    let error = registry.check(&SharedAccess::default(), "127.0.0.1:1").await.unwrap_err();
    assert!(error.without_image().starts_with("registry 127.0.0.1:1 cannot be reached"), "{error}");
}

#[tokio::test]
async fn a_redirect_to_another_host_gets_no_credentials_and_names_that_host() {
    let (members, manifest) = (sample(gzip).0, "library/app/manifests/latest");
    let closed = SocketAddr::from(([127, 0, 0, 1], 1));
    let public = FakeRegistry::start(Access::Bearer { login: false }, &members, &[]).await;
    let private = FakeRegistry::start(Access::Basic, &members, &[]).await;
    let blocked =
        FakeRegistry::start(Access::Anonymous, &members, &[(manifest, &[Failure::Forbidden])])
            .await;
    for (to, expected) in [
        (public.address, None),
        (private.address, Some("denied access")),
        (blocked.address, Some("responded with status 403")),
        (closed, Some("cannot be reached")),
    ] {
        let fake = FakeRegistry::start(
            Access::Basic,
            &members,
            &[(manifest, &[Failure::Redirect(to); 9])],
        )
        .await;
        let fixture = Fixture::new();
        let registry = registry(fixture.dir.path(), true, fake.address);
        registry.share(shared_login(to, "pass"));
        let error = registry.inspect(&fixture.store, &fake.name(""), None).await.err();
        let text = error.map(|error| error.to_string());
        assert_eq!(text.is_some(), expected.is_some(), "{text:?}");
        assert!(
            text.iter().all(|text| text.contains(&format!("(at {to}) {}", expected.unwrap()))),
            "{text:?}"
        );
    }
    assert_eq!([public, private, blocked].map(|other| other.count(BASIC)), [0; 3]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn mirrors_are_tried_in_order_before_the_registry_and_without_its_login() {
    require_root();
    let members = sample(gzip).0;
    let origin = FakeRegistry::start(Access::Basic, &members, &[]).await;
    let empty = FakeRegistry::start(Access::Bearer { login: false }, &Members::new(), &[]).await;
    let full = FakeRegistry::start(Access::Anonymous, &members, &[]).await;
    let closed = SocketAddr::from(([127, 0, 0, 1], 1));
    for (last, uses_origin) in [(full.address, false), (empty.address, true)] {
        let (fixture, name) = (Fixture::new(), origin.name(""));
        let registry = registry(fixture.dir.path(), true, origin.address);
        let mirror = |address| (origin.address.to_string(), format!("http://{address}"));
        let mirrors = [closed, empty.address, last].map(mirror).into();
        registry.share(SharedAccess { mirrors, ..shared_login(origin.address, "pass") });
        assert!(registry.digest(&fixture.store, &name, None).await.unwrap().is_some());
        registry.inspect(&fixture.store, &name, None).await.unwrap();
        let image = registry.pull(&fixture.store, &name, None, &|_| {}).await.unwrap();
        assert_eq!(image.reference, name.to_string());
        assert_eq!(origin.count("/v2/") > 0, uses_origin);
    }
    assert_eq!(empty.count(BASIC) + full.count(BASIC), 0);
}

#[tokio::test]
async fn a_lookup_retries_a_blob_only_as_often_as_a_manifest() {
    let config = format!("library/app/blobs/{}", Digest::of(&TestImage::sample().config));
    let failures = [Failure::Unavailable; super::transfer::DOCUMENT_RETRY_DELAYS_MS.len() + 1];
    let fake =
        FakeRegistry::start(Access::Anonymous, &sample(gzip).0, &[(&config, &failures)]).await;
    let fixture = Fixture::new();
    let registry = registry(fixture.dir.path(), false, fake.address);
    let error = registry.inspect(&fixture.store, &fake.name(""), None).await.err();
    assert!(matches!(error, Some(PullError::Status { status: 503, .. })), "{error:?}");
}
