//! Detects conflicts between the service ports of translated apps and those of existing apps.

use serde_json::Value;
use std::collections::BTreeMap;

/// Returns a note for each service port that already belongs to another app.
pub fn port_conflicts(apps: &[Value], used_ports: &BTreeMap<u16, String>) -> Vec<String> {
    let id_of = |app: &Value| app.get("id").and_then(Value::as_str).unwrap_or_default().to_string();
    let ids: Vec<String> = apps.iter().map(id_of).collect();
    let mut notes = Vec::new();
    for (app, id) in apps.iter().zip(&ids) {
        for port in service_ports(app) {
            if let Some(other) = used_ports.get(&port).filter(|other| !ids.contains(other)) {
                notes.push(format!(
                    "{id}: service port {port} belongs to {other}, so connections would \
                     reach that app. Choose another servicePort and update the apps that \
                     connect to it"
                ));
            }
        }
    }
    notes
}

/// Returns the service ports in an app definition.
pub fn service_ports(app: &Value) -> Vec<u16> {
    let mappings = app.pointer("/container/portMappings").and_then(Value::as_array);
    let number = |value: &Value| value.as_u64().and_then(|port| u16::try_from(port).ok());
    let container_ports =
        mappings.into_iter().flatten().filter_map(|entry| number(entry.get("servicePort")?));
    let host_ports = app.get("portDefinitions").and_then(Value::as_array).into_iter().flatten();
    let host_ports = host_ports.filter_map(|entry| number(entry.get("port")?));
    container_ports.chain(host_ports).filter(|port| *port != 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ports_of_other_apps_are_named() {
        let app =
            |id: &str| json!({"id": id, "container": {"portMappings": [{"servicePort": 5432}]}});
        let used_ports = BTreeMap::from([(5432, "/shop/db".to_string())]);
        assert_eq!(port_conflicts(&[app("/shop/db")], &used_ports), Vec::<String>::new());
        let notes = port_conflicts(&[app("/blog/db")], &used_ports);
        assert!(notes.len() == 1 && notes[0].contains("5432") && notes[0].contains("/shop/db"));
        assert_eq!(service_ports(&json!({"portDefinitions": [{"port": 0}, {"port": 80}]})), [80]);
    }
}
