//! Scrapes a custom metric from an app's instances, in the Prometheus text format.

use super::Control;
use bramble_core::model::{AppId, CustomMetric, TaskState};
use bramble_core::services::{address, private_first_port};
use bramble_net::{Trust, http_client};
use futures_util::future::join_all;
use reqwest::{Client, Response, redirect::Policy};
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

/// Timeout for one scrape.
const SCRAPE_TIMEOUT: Duration = Duration::from_millis(800);
/// Maximum response size in bytes.
const BYTES_MAX: usize = 4 << 20;

/// Ignores proxies and redirects, so that requests only reach the tasks.
static CLIENT: LazyLock<Option<Client>> = LazyLock::new(|| {
    let client = http_client(Trust::System)
        .redirect(Policy::none())
        .no_proxy()
        .timeout(SCRAPE_TIMEOUT)
        .build();
    client
        .inspect_err(
            |error| tracing::error!(%error, "failed to create HTTP client for app metrics"),
        )
        .ok()
});

/// Aggregates a metric over all running instances. The error names the first instance that failed.
pub(super) async fn read(
    control: &Control,
    app: &AppId,
    metric: &CustomMetric,
) -> Result<f64, String> {
    let urls: Vec<Result<String, String>> = control.store.read(|state| {
        let tasks = state
            .instances_of(app)
            .filter_map(|instance| Some((instance, instance.task.as_ref()?)));
        let running = tasks.filter(|(_, task)| task.state == TaskState::Running);
        running
            .map(|(instance, task)| {
                if let Some(address) = private_first_port(state, instance, task) {
                    return Ok(format!("http://{address}{}", metric.path));
                }
                // Use IP addresses, because host names may not resolve on every node.
                let host = match address(state, &task.agent_id) {
                    Some(IpAddr::V6(ip)) => format!("[{ip}]"),
                    Some(ip) => ip.to_string(),
                    None => task.advertised_host().to_string(),
                };
                let port = task.ports.first().ok_or("the app has no port to scrape")?;
                Ok(format!("http://{host}:{port}{}", metric.path))
            })
            .collect()
    });
    let scrape = async |url: Result<String, String>| {
        let url = url?;
        let sample = get(&url).await.and_then(|text| value(&text, &metric.name));
        sample.map_err(|why| format!("{url}: {why}"))
    };
    let sample: Vec<f64> =
        join_all(urls.into_iter().map(scrape)).await.into_iter().collect::<Result<_, _>>()?;
    Ok(if metric.shared {
        sample.into_iter().fold(0.0, f64::max)
    } else {
        sample.into_iter().sum()
    })
}

async fn get(url: &str) -> Result<String, String> {
    let why = |error: reqwest::Error| match error.status() {
        Some(status) => format!("status {status}"),
        None if error.is_timeout() => format!("no response within {SCRAPE_TIMEOUT:?}"),
        None => "no response".into(),
    };
    let client = CLIENT.as_ref().ok_or("no HTTP client")?;
    let response = client.get(url).send().await.and_then(Response::error_for_status);
    let (mut response, mut text) = (response.map_err(why)?, Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(why)? {
        text.extend_from_slice(&chunk);
        if text.len() > BYTES_MAX {
            return Err(format!("response exceeds {} MiB", BYTES_MAX >> 20));
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Returns the sum of all series of a metric.
fn value(text: &str, name: &str) -> Result<f64, String> {
    let series = text.lines().filter_map(|line| {
        let rest = line.trim().strip_prefix(name)?;
        // Labels may hold any text.
        let rest = match rest.strip_prefix('{') {
            Some(labelled) => labelled.rsplit_once('}')?.1,
            None => rest.strip_prefix([' ', '\t'])?,
        };
        Some(rest.split_whitespace().next().unwrap_or_default())
    });
    let amount = |raw: &str| match raw.parse::<f64>() {
        Ok(number) if number.is_finite() && number >= 0.0 => Ok(number),
        _ => Err(format!("{name} is {raw:?}, expected a non-negative number")),
    };
    let amounts = series.map(amount).collect::<Result<Vec<f64>, String>>()?;
    if amounts.is_empty() {
        Err(format!("metric {name} not found"))
    } else {
        Ok(amounts.iter().sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_finite_non_negative_values_are_accepted() {
        for (text, expected) in [
            ("# TYPE queue gauge\nqueue 3\n", Some(3.0)),
            ("queue{a=\"} 9\"} 1.5 1700000000\nqueue{a=\"b\"} 2\nqueue_max 7\n", Some(3.5)),
            ("queue_max 7", None),
            ("queue NaN", None),
            ("queue -1", None),
            ("queue +Inf", None),
            ("queue 1\nqueue{a=\"b\"} many", None),
            ("", None),
        ] {
            assert_eq!(value(text, "queue").ok(), expected, "{text}");
        }
    }
}
