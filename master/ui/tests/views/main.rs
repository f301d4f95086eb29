//! Renders the pages of sample clusters.

mod cluster;

use bramble_core::model::*;
use bramble_protocol::journal::{Activity, JournalEntry, Record};
use bramble_ui::{Language, LoginError, LoginForm, LoginStage};
use cluster::{NOW, Sample};

/// A text that would inject HTML, or reorder the page, if it were not escaped.
const HOSTILE: &str = "</textarea><script>alert('1')</script>&\"\u{202e}";
const VIEWS: [&str; 22] = [
    "",
    "alerts",
    "apps",
    "apps/shop/web",
    "apps/shop/web?tab=logs",
    "apps/shop/web?tab=configuration",
    "apps/shop/web?tab=versions",
    "apps/shop/web?tab=events",
    "jobs",
    "jobs/nightly",
    "jobs/nightly?tab=configuration",
    "deployments",
    "machines",
    "machines/pi-1",
    "networks",
    "volumes",
    "volumes/data",
    "images",
    "secrets",
    "events",
    "settings",
    "terminal/shop_web.instance-a40f09._app.1",
];

#[track_caller]
fn assert_shows(html: &str, parts: &[&str]) {
    for part in parts {
        assert!(html.contains(part), "no {part} in {html}");
    }
}

#[test]
fn user_text_is_escaped_in_every_view_and_language() {
    let sample = Sample::small(HOSTILE);
    let query = format!("apps?q={}", HOSTILE.replace('&', ""));
    for language in Language::ALL {
        for url in VIEWS.into_iter().chain(["create", "create?of=/shop/web", &query]) {
            let page = sample.page(url, language, ("/", Role::Admin));
            assert!(page.is_found && page.html.contains("&lt;script&gt;"), "{url}");
            assert!(!page.html.contains("<script>") && !page.html.contains('\u{202e}'), "{url}");
            assert!(!page.html.contains(" style="), "{url} violates the content security policy");
            assert_eq!(page.needs_inline_styles, url.starts_with("terminal"), "{url}");
        }
        for (stage, first) in [(LoginStage::HasUsers, false), (LoginStage::FirstUser, true)] {
            let error = Some((LoginError::Invalid(HOSTILE), HOSTILE));
            let html = bramble_ui::login(language, LoginForm { next: HOSTILE, error, stage });
            assert!(!html.contains("<script>"));
            assert_eq!(html.contains("name=\"code\""), first);
        }
        assert!(!bramble_ui::continue_to_https(language, HOSTILE).contains("<script>"));
    }
}

#[test]
fn a_viewer_is_offered_no_change_outside_the_own_account() {
    let sample = Sample::small("rack");
    for url in VIEWS {
        let html = sample.page(url, Language::English, ("/", Role::View)).html;
        let mut paths = html.split("data-path=\"").skip(1);
        assert!(paths.all(|path| path.starts_with("/v1/bramble/whoami")), "{url}: {html}");
    }
    let as_operator = |url| sample.page(url, Language::English, ("/shop", Role::Operate));
    assert!(as_operator("apps/shop/web").html.contains("data-method"));
    assert!(!as_operator("machines/pi-1").html.contains("data-method"));
    assert!(!as_operator("images").is_found);
    assert!(!sample.page("create", Language::English, ("/", Role::View)).is_found);
}

#[test]
fn every_deletion_asks_first() {
    let sample = Sample::small("rack");
    let buttons: Vec<String> = VIEWS
        .iter()
        .flat_map(|url| {
            let html = sample.html(url);
            let tags = html.split('<').filter(|tag| tag.contains("data-method=\"DELETE\""));
            tags.map(str::to_string).collect::<Vec<_>>()
        })
        .collect();
    assert!(buttons.len() > 10, "{buttons:?}");
    assert_eq!(buttons.iter().find(|button| !button.contains("data-confirm=")), None);
}

#[test]
fn every_app_that_is_down_or_unhealthy_is_listed_with_its_cause() {
    let mut sample = Sample::small("pi-2");
    for (id, node) in [("/lost", "pi-2"), ("/oom", "pi-1"), ("/silent", "pi-1"), ("/big", "pi-1")] {
        sample.add_app(id, &[node]);
    }
    sample.unplug("pi-2");
    sample.crash("/oom", ExitReason::OutOfMemory, "loading");
    sample.instance("/big").task = None;
    sample.record("/silent").app_mut().health_checks.push(HealthCheck {
        kind: HealthCheckKind::Http,
        path: Some("/health".into()),
        port_index: None,
        port: None,
        command: None,
        grace_ms: 0,
        interval_ms: 1000,
        timeout_ms: 1000,
        max_consecutive_failures: 0,
        delay_ms: 0,
        ignore_http_1xx: false,
        ip_protocol: None,
    });
    let html = sample.html("");
    assert_shows(
        &html,
        &[
            "/lost is down because pi-2 is offline",
            "/oom keeps running out of memory",
            "Recent failures: 3. Next restart",
            "has never passed on pi-1. <code>GET /health",
            "/big cannot be scheduled",
            "The last run of nightly failed",
        ],
    );
    assert!(!html.contains("<h3>/shop/web"));
    assert_shows(&sample.html("apps/oom"), &["Out of memory", ">loading</pre>"]);
    let japanese = sample.page("", Language::Japanese, ("/", Role::View)).html;
    assert_shows(
        &japanese,
        &["pi-2 がオフラインのため /lost は停止しています", "pi-1 でメモリ不足。"],
    );
}

#[test]
fn resume_restores_the_last_instance_count() {
    let mut sample = Sample::small("rack");
    let record = sample.record("/shop/web");
    record.versions.push(record.app.clone());
    record.app_mut().instances = 0;
    assert_shows(&sample.html("apps/shop/web"), &["{&quot;instances&quot;:2}\">Resume"]);
}

#[test]
fn events_show_their_true_result() {
    let mut sample = Sample::small("rack");
    let exit = |code| Activity::TaskExited {
        task: TaskId::new("t"),
        code: Some(code),
        reason: None,
        cause: None,
    };
    let records = [
        Record::of(&AppId::new("/hello"), exit(0)).on("pi-1"),
        Record::of(&AppId::new("/shop/web"), exit(3)).on("pi-1"),
        Record::new(Activity::BackupFailed { error: "<denied>".into() }),
    ];
    sample.events.extend(records.map(|record| JournalEntry { date: NOW, count: 7, record }));
    assert_shows(
        &sample.html("events"),
        &[
            "<b>/hello</b> exited on pi-1",
            "failed on pi-1: Exit code 3.",
            "failed: &lt;denied&gt;.",
            "7×",
            "task=t",
        ],
    );
}

#[test]
fn a_large_cluster_is_grouped_sorted_and_paginated() {
    let sample = Sample::large();
    let rows = |url| {
        let html = sample.html(url);
        let keys = html
            .split("<tr")
            .skip(1)
            .filter_map(|row| row.split_once("data-key=\"")?.1.split('"').next());
        keys.map(str::to_string).collect::<Vec<_>>()
    };
    assert_eq!((rows("apps").len(), rows("apps?toggle=/team-01").len()), (40, 50));
    assert_eq!(rows("apps?q=/team-01/ SERVICE-04"), ["/team-01/", "/team-01/service-041"]);
    assert_eq!(rows("apps?sort=status")[0], "/team-02/service-002");
    assert_eq!(rows("apps?sort=-name&page=99").last().unwrap(), "/team-00/service-000");
    assert_eq!(rows("machines")[..3], ["node-1", "node-2", "node-3"]);
    let overview = sample.html("");
    assert_eq!(overview.matches("<article").count(), 12);
    assert_shows(&overview, &["node-17 is offline", "href=\"/ui/alerts\"", "View all 50"]);

    // Saved pages allow a visual check of a cluster that is too large for one test host.
    if let Some(directory) = std::env::var_os("BRAMBLE_LARGE_PAGES") {
        for url in [
            "",
            "alerts",
            "apps",
            "apps?sort=status",
            "machines",
            "machines/node-2",
            "create",
            "events",
        ] {
            let name = format!("large-{}.html", url.replace(['/', '?', '='], "-"));
            std::fs::write(std::path::Path::new(&directory).join(name), sample.html(url)).unwrap();
        }
    }
}

#[test]
fn a_canary_can_be_promoted_only_once_it_is_ready() {
    for (phase, is_ready) in [(RolloutPhase::Trying, false), (RolloutPhase::Waiting, true)] {
        let mut sample = Sample::small("rack");
        sample.add_canary("/shop/web", phase);
        let html = sample.html("apps/shop/web");
        assert_shows(&html, &[">Promote<"]);
        assert_eq!(html.contains(" disabled>Promote<"), !is_ready, "{html}");
    }
}
