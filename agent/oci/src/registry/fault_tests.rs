//! Pulls from registries and mirrors that misbehave, which must succeed whenever a fresh download would.

use super::fake::{Access, Failure, FakeRegistry, Ranges};
use super::tests::{Fixture, registry, sample};
use super::*;
use crate::testing::*;
use bramble_skip::require_root;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const MANIFEST: &str = "library/app/manifests/latest";

#[tokio::test]
#[ignore = "needs root"]
async fn a_pull_survives_random_faults() {
    use Failure::{Cut, Half, IgnoredRange, Limited, Unavailable};
    require_root();
    let (members, digest, layer) = sample(plain);
    let ranges = [
        Ranges::Correct,
        Ranges::Refused(416),
        Ranges::Refused(403),
        Ranges::Refused(501),
        Ranges::FromStart,
        Ranges::Unlabelled,
        Ranges::Short,
        Ranges::WrongBytes,
    ];
    for seed in 0..120 {
        let mut random = StdRng::seed_from_u64(seed);
        let access =
            *[Access::Anonymous, Access::Bearer { login: false }].choose(&mut random).unwrap();
        let mut faults = |choices: &[Failure], most: usize| {
            let count = random.random_range(0..=most);
            Vec::from_iter((0..count).map(|_| *choices.choose(&mut random).unwrap()))
        };
        let of_layer =
            [vec![Half], faults(&[Half, Cut, Unavailable, Limited("0"), IgnoredRange], 3)].concat();
        let of_manifest = faults(&[Half, Unavailable, Limited("0")], 3);
        let failures = [(&*layer, &of_layer[..]), (MANIFEST, &of_manifest)];
        let fake = FakeRegistry::start(access, &members, &failures).await;
        *fake.ranges.lock() = *ranges.choose(&mut random).unwrap();
        let pulled = Fixture::new().pull(&fake, false, "").await;
        let pulled = pulled.map(|image| image.digest.to_string()).map_err(|error| chain(&error));
        assert_eq!(pulled.as_ref(), Ok(&digest), "seed {seed}: {:#?}", fake.requests.lock());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_mirror_that_hangs_is_skipped_and_remembered_but_remains_the_last_resort() {
    require_root();
    let members = sample(gzip).0;
    for is_registry_up in [true, false] {
        let outage = if is_registry_up { &[][..] } else { &[Failure::Unavailable; 99] };
        let origin = FakeRegistry::start(Access::Anonymous, &members, &[(MANIFEST, outage)]).await;
        let mirror =
            FakeRegistry::start(Access::Anonymous, &members, &[(MANIFEST, &[Failure::Silent])])
                .await;
        let (fixture, name) = (Fixture::new(), origin.name(""));
        let registry = registry(fixture.dir.path(), false, origin.address);
        let mirrors = vec![(origin.address.to_string(), format!("http://{}", mirror.address))];
        registry.share(SharedAccess { mirrors, ..<_>::default() });
        let lines = Mutex::new(Vec::new());
        registry.pull(&fixture.store, &name, None, &|line| lines.lock().push(line)).await.unwrap();
        let address = mirror.address.to_string();
        assert!(lines.lock().iter().any(|line| line.contains(&address)), "{lines:?}");
        assert_eq!(mirror.count("/blobs/") == 0, is_registry_up);
        let before = mirror.count("/v2/");
        registry.inspect(&fixture.store, &name, None).await.unwrap();
        assert_eq!(mirror.count("/v2/") == before, is_registry_up);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_layer_that_the_registry_lacks_comes_from_its_urls_without_credentials() {
    require_root();
    let (mut members, _, layer) = sample(gzip);
    let other = FakeRegistry::start(Access::Anonymous, &members, &[]).await;
    let mut manifest: serde_json::Value = serde_json::from_slice(&members[MANIFEST]).unwrap();
    let urls = ["missing", &layer].map(|path| format!("http://{}/v2/{path}", other.address));
    manifest["layers"][0]["urls"] = urls.to_vec().into();
    members.insert(MANIFEST.into(), manifest.to_string().into());
    members.remove(&layer);
    let fake = FakeRegistry::start(Access::Basic, &members, &[]).await;
    Fixture::new().pull(&fake, true, "").await.unwrap();
    assert_eq!((other.count(&layer), other.count("Basic")), (1, 0));
}

#[tokio::test]
async fn a_challenge_without_a_scope_after_a_redirect_gets_the_repository() {
    let members = sample(gzip).0;
    let other = FakeRegistry::start(Access::Unscoped, &members, &[]).await;
    let redirect = [Failure::Redirect(other.address)];
    let fake = FakeRegistry::start(Access::Anonymous, &members, &[(MANIFEST, &redirect)]).await;
    let fixture = Fixture::new();
    let registry = registry(fixture.dir.path(), false, fake.address);
    registry.inspect(&fixture.store, &fake.name(""), None).await.unwrap();
}
