//! The rules for clients with typed fields: a key has the same type everywhere, and is left out
//! instead of null. The types are those of go-marathon and of Marathon's own RAML.

use super::*;

/// Keys by type. A key that is in none of these lists is a string.
const NUMBERS: &str = "affected attempts backoffFactor backoffSeconds consecutiveFailures containerPort \
    count cpus disk expungeAfterSeconds factor firstFailure gpus gracePeriodSeconds hostPort \
    inactiveAfterSeconds instances intervalSeconds maxConsecutiveFailures maxLaunchDelaySeconds \
    maximumOverCapacity mem minimumHealthCapacity port portIndex processedOffersCount servicePort size \
    tasksHealthy tasksRunning tasksStaged tasksUnhealthy timeLeftSeconds timeoutSeconds totalSteps \
    unusedOffersCount currentStep declined processed";
const BOOLEANS: &str = "alive enforceRole executable extract cache forcePullImage overdue privileged \
    requirePorts";
const LISTS: &str = "acceptedResourceRoles actions affectedApps affectedPods apps args constraints \
    currentActions dependencies deployments fetch groups healthCheckResults healthChecks ipAddresses \
    localVolumes networks parameters pods readinessCheckResults portDefinitions portMappings ports queue rejectSummaryLastOffers \
    rejectSummaryLaunchAttempt servicePorts steps tasks versions volumes";
const OBJECTS: &str = "container delay docker env labels lastTaskFailure processedOffersSummary \
    unreachableStrategy upgradeStrategy versionInfo";

/// Collects the values in a response that have the wrong type for their key.
fn collect_type_errors(at: &str, value: &Value, errors: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                let at = format!("{at}/{key}");
                let is_listed =
                    |list: &str| list.split_whitespace().any(|candidate| candidate == key);
                // The keys in these maps are chosen by users.
                let user_defined =
                    ["env", "labels"].iter().any(|map| at.ends_with(&format!("{map}/{key}")));
                let valid = match value {
                    Value::Null => false,
                    _ if user_defined => value.is_string(),
                    // An app's id in a deployment's actions, else the app itself.
                    _ if key == "app" => value.is_string() || value.is_object(),
                    Value::Number(_) => is_listed(NUMBERS),
                    Value::Bool(_) => is_listed(BOOLEANS),
                    Value::Array(_) => is_listed(LISTS),
                    Value::Object(_) => is_listed(OBJECTS),
                    Value::String(_) => {
                        ![NUMBERS, BOOLEANS, LISTS, OBJECTS].iter().any(|l| is_listed(l))
                    }
                };
                if !valid {
                    errors.push(format!("{at} is {value}"));
                }
                collect_type_errors(&at, value, errors);
            }
        }
        Value::Array(all) => all.iter().for_each(|item| collect_type_errors(at, item, errors)),
        _ => {}
    }
}

#[tokio::test]
async fn every_key_has_its_type() {
    let node = Node::start().await;
    node.edit(seed);
    let mut errors = Vec::new();
    for path in [
        "/v2/apps?embed=apps.tasks&embed=apps.lastTaskFailure&embed=apps.deployments",
        "/v2/apps/web",
        "/v2/apps/web/tasks",
        "/v2/apps/web/versions",
        "/v2/tasks",
        "/v2/groups",
        "/v2/deployments",
        "/v2/queue",
    ] {
        let response = node.get(path).await;
        assert_eq!(response.status, 200, "{path}: {}", response.text);
        collect_type_errors(path, &response.json(), &mut errors);
    }
    assert_eq!(errors, [""; 0]);
}
