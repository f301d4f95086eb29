//! Tasks that crash, and nodes that do not respond.

use super::*;
use crate::services::http::forward::NODE_SILENCE_MAX;
use tokio::time::sleep;

#[tokio::test]
async fn a_request_that_crashes_its_task_is_repeated_once_at_most() {
    let fixture = Fixture::new(3, &[]).await;
    for (request, expected) in [(GET.to_string(), 2), (post(0, ""), 1)] {
        let (mut client, mut crashes) = (fixture.client(&request).await, 0);
        let crash = async {
            loop {
                drop(fixture.task().await);
                crashes += 1;
            }
        };
        tokio::select! {
            status = client.status() => assert_eq!(status, 502),
            () = crash => {}
        }
        assert_eq!(crashes, expected, "{request}");
    }
}

#[tokio::test]
async fn a_request_outlasts_a_short_silence_of_its_node() {
    for request in [post(0, ""), GET.to_string()] {
        let fixture = Fixture::new(1, &[]).await;
        let mut client = fixture.client(&request).await;
        let (mut task, _) = fixture.task().await;
        fixture.set_unreachable(Some(&task));
        // The duration of the fault, well below the limit.
        sleep(NODE_SILENCE_MAX / 20).await;
        fixture.set_unreachable(None);
        task.send(OK).await;
        assert_eq!(client.status().await, 200, "{request}");
    }
}

#[tokio::test]
async fn a_request_fails_if_its_node_stays_unreachable() {
    let fixture = Fixture::new(1, &[]).await;
    let mut client = fixture.client(&post(0, "")).await;
    let (task, _) = fixture.task().await;
    fixture.set_unreachable(Some(&task));
    assert_eq!(client.status().await, 502);
}

#[tokio::test]
async fn only_a_repeatable_request_leaves_an_unreachable_node() {
    for (request, moves) in [(GET.to_string(), true), (post(0, ""), false)] {
        let fixture = Fixture::new(2, &[]).await;
        let mut client = fixture.client(&request).await;
        let (mut task, _) = fixture.task().await;
        fixture.set_unreachable(Some(&task));
        // The duration of the fault, well below the limit.
        sleep(NODE_SILENCE_MAX / 20).await;
        if moves {
            task = fixture.task().await.0;
        }
        task.send(OK).await;
        assert_eq!(client.status().await, 200, "{request}");
    }
}
