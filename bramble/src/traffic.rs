//! `traffic`: shows the HTTP requests that this node's gateway has served.

use anyhow::{Context, Result, bail};
use bramble_client::commands::GlobalArgs;
use bramble_client::output::{print, print_json};
use bramble_client::table::{Table, age};
use bramble_core::model::Time;
use bramble_net::{read_frame, write_frame};
use bramble_protocol::gateway::{
    AccessLogEntry, AppTraffic, FromGateway, GATEWAY_SOCKET, ToGateway, Traffic,
};
use bramble_protocol::timestamp;
use clap::Args;
use serde_json::json;
use tokio::net::UnixStream;

#[derive(Args, Clone, Debug)]
pub struct TrafficArgs {
    /// Print the access log of the last 1,000 requests
    #[arg(long)]
    log: bool,
}

pub async fn run(global: &GlobalArgs, args: TrafficArgs) -> Result<u8> {
    let traffic = query_gateway(global).await?;
    if global.json {
        let app = |app: &AppTraffic| json!({"requests": app.requests, "errors": app.errors, "latency": app.latency});
        let apps = traffic.apps.iter().map(|(id, counters)| (id.to_string(), app(counters)));
        let apps: serde_json::Map<String, serde_json::Value> = apps.collect();
        print_json(&json!({"seconds": traffic.seconds, "apps": apps,
            "log": traffic.log.iter().map(entry).collect::<Vec<_>>()}))?;
        return Ok(0);
    }
    let text = if args.log { traffic.log.iter().map(line).collect() } else { summary(&traffic) };
    print(&text)?;
    Ok(0)
}

async fn query_gateway(global: &GlobalArgs) -> Result<Traffic> {
    let socket = global.run_dir().join(GATEWAY_SOCKET);
    let hint = || {
        format!(
            "failed to query the gateway at {} (is a node running on this host?)",
            socket.display()
        )
    };
    let mut stream = UnixStream::connect(&socket).await.with_context(hint)?;
    write_frame(&mut stream, &ToGateway::Traffic).await.with_context(hint)?;
    match read_frame(&mut stream).await.with_context(hint)? {
        Some(FromGateway::Traffic(traffic)) => Ok(*traffic),
        _ => bail!("no response from the gateway: it runs an older version"),
    }
}

fn summary(traffic: &Traffic) -> String {
    let mut table = Table::new(&["APP", "REQUESTS", "PER SECOND", "ERRORS", "MEDIAN", "P99"]);
    for (id, app) in &traffic.apps {
        let format_percentile = |percent| match app.percentile_ms(percent) {
            Some(ms) => format!("<= {ms} ms"),
            None if app.requests == 0 => "-".into(),
            None => "> 16 s".into(),
        };
        table.row(vec![
            id.to_string(),
            app.requests.to_string(),
            format!("{:.1}", app.requests as f64 / traffic.seconds.max(1) as f64),
            app.errors.to_string(),
            format_percentile(50),
            format_percentile(99),
        ]);
    }
    format!("HTTP requests at this node in the last {}\n{}", age(traffic.seconds), table.render())
}

fn line(access: &AccessLogEntry) -> String {
    let AccessLogEntry { client, method, host, path, status, took_ms, app, .. } = access;
    let (at, app) =
        (timestamp::format(Time(access.unix_ms)), app.as_ref().map_or("-", |id| id.as_str()));
    format!("{at} {client} {method} {host}{path} {status} {took_ms}ms {app}\n")
}

fn entry(access: &AccessLogEntry) -> serde_json::Value {
    json!({"at": timestamp::format(Time(access.unix_ms)), "client": access.client, "method": access.method,
        "host": access.host, "path": access.path, "status": access.status, "ms": access.took_ms,
        "app": access.app})
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::AppId;

    #[test]
    fn apps_and_requests_have_a_line_each() {
        let app = AppTraffic {
            requests: 90,
            errors: 1,
            latency: vec![80, 10, 0],
            ..AppTraffic::default()
        };
        let access = AccessLogEntry {
            unix_ms: 0,
            client: [192, 0, 2, 1].into(),
            method: "GET".into(),
            host: "a.com".into(),
            path: "/x".into(),
            status: 200,
            took_ms: 3,
            app: Some(AppId::new("/web")),
        };
        let expected = "1970-01-01T00:00:00.000Z 192.0.2.1 GET a.com/x 200 3ms /web\n";
        assert_eq!(line(&access), expected);
        let apps = [(AppId::new("/web"), app)].into();
        let text = summary(&Traffic { seconds: 30, apps, log: vec![access] });
        let row: Vec<&str> = text.lines().last().expect("a row").split_whitespace().collect();
        assert_eq!(row, ["/web", "90", "3.0", "1", "<=", "1", "ms", "<=", "2", "ms"]);
    }
}
