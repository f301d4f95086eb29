//! Tests of choosing between networks and service ports.

use super::*;

const FILE: &str = "services:\n  web: {image: x, ports: ['81:80'], depends_on: [db]}\n  \
                    db: {image: postgres, volumes: ['data:/data']}";

fn on_bridge(text: &str, project: &str) -> Vec<Value> {
    compose(text, project, &|_| None).unwrap().apps
}

fn decide(cluster: &Cluster, problems: &[String]) -> Translation {
    match translate(file(FILE, "shop"), cluster).unwrap() {
        Outcome::Migration(migration) => migration.decide(problems).unwrap(),
        Outcome::Ready(translation) => panic!("the tunnels were not tested: {translation:?}"),
    }
}

#[test]
fn a_deployed_project_moves_only_if_the_tunnels_work() {
    let old = on_bridge(FILE, "shop");
    let report = json!({ "id": "/report", "env": { "DB": "db-shop.marathon.mesos:5432" } });
    let apps = [old.clone(), on_bridge(&FILE.replace("81", "82"), "blog"), vec![report]].concat();
    let cluster = Cluster { apps, ..cluster() };
    let staying = decide(&cluster, &["pi-2: no tunnel (open the port)".into()]);
    assert_eq!(staying.apps, old);
    noted(&staying, &["do not use networks", "pi-2: no tunnel (open the port)"]);

    let moved = decide(&cluster, &[]);
    assert_eq!(moved.apps[1]["networks"][0]["name"], "shop_default");
    assert_eq!(moved.apps[0]["container"]["portMappings"], old[0]["container"]["portMappings"]);
    assert_eq!(moved.apps[1]["container"]["volumes"], old[1]["container"]["volumes"]);
    noted(&moved, &["move to networks (shop_default)"]);
    noted(&moved, &["/shop/db", "service port 5432", "refer to it: /report"]);
    noted(&moved, &["/blog/db also has service port 5432"]);
    assert_eq!(moved.notes.len(), 3, "{:#?}", moved.notes);
}

#[test]
fn a_deployed_project_stays_if_its_file_cannot_use_networks() {
    let text = format!("{FILE}\nnetworks: {{default: {{external: true, name: proxy}}}}");
    let cluster = Cluster { apps: on_bridge(&text, "shop"), ..cluster() };
    let translation = planned(file(&text, "shop"), &cluster).unwrap();
    assert_eq!(translation.apps, cluster.apps);
    noted(&translation, &["do not use networks", "`bramble network create proxy`"]);
}

#[test]
fn new_and_moved_projects_use_networks_despite_tunnel_problems() {
    let broken = Cluster { tunnel_problems: vec!["pi-2: no tunnel".into()], ..cluster() };
    let new = planned(file(FILE, "shop"), &broken).unwrap();
    assert_eq!(new.apps[0]["networks"][0]["name"], "shop_default");
    noted(&new, &["may not reach each other", "pi-2: no tunnel"]);
    let downgraded = Cluster { apps: new.apps.clone(), supports_networks: false, ..broken };
    assert_eq!(planned(file(FILE, "shop"), &downgraded).unwrap(), new);
}

#[test]
fn without_networks_a_project_must_not_reach_the_database_of_another() {
    let old = Cluster { supports_networks: false, ..cluster() };
    let shop = planned(file(FILE, "shop"), &old).unwrap();
    assert_eq!(shop.apps, on_bridge(FILE, "shop"));
    noted(&shop, &["do not use networks", "Upgrade all nodes"]);
    let api = "services: {api: {image: x, expose: [8080]}, web: {image: x}}";
    refused(planned(file(api, "shop"), &old), api, "bramble's API");
    let old = Cluster { apps: shop.apps, ..old };
    let blog = FILE.replace("81:80", "82:80");
    refused(planned(file(&blog, "blog"), &old), &blog, "db:5432 could reach /shop/db");
    // Both are deployed already, so the collision must not block updates.
    let both = Cluster { apps: [old.apps.clone(), on_bridge(FILE, "blog")].concat(), ..old };
    noted(&planned(file(FILE, "blog"), &both).unwrap(), &["db:5432 could reach /shop/db"]);
}
