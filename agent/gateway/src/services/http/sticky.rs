//! Sticky sessions: a cookie pins each client to a task.

use bramble_core::model::AppId;
use bramble_core::services::{HttpRoute, fingerprint};
use http::header::{COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderValue};

/// The name of marathon-lb's cookie.
const COOKIE_NAME: &str = "mesosphere_server_id";

/// A client's session with a sticky route.
#[derive(Debug)]
pub(super) struct Session {
    cookie_name: String,
    /// The task that the route's own cookie names.
    pinned: Option<u64>,
}

impl Session {
    /// Removes the gateway's cookies from a request, and returns the session if the route is sticky.
    pub fn take(
        headers: &mut HeaderMap,
        route: &HttpRoute,
        app: Option<&AppId>,
    ) -> Option<Session> {
        let taken = take_cookies(headers);
        if !route.sticky {
            return None;
        }
        // Routes with a path share their host, and thus their cookies, with other apps.
        let cookie_name = match app.filter(|_| !route.paths.is_empty()) {
            Some(app) => format!("{COOKIE_NAME}_{:08x}", fingerprint(app.as_str()) as u32),
            None => COOKIE_NAME.to_string(),
        };
        let task = |name: &str| taken.iter().find(|(other, _)| other == name).map(|(_, id)| *id);
        Some(Session { pinned: task(&cookie_name), cookie_name })
    }

    /// Returns the task that the client used before.
    pub fn task(&self) -> Option<u64> {
        self.pinned
    }

    /// Adds a cookie for `task` to a response, unless the client already has it.
    pub fn pin(&self, headers: &mut HeaderMap, task: u64) {
        if self.pinned != Some(task)
            && let Ok(cookie) = format!("{}={task:x}; path=/", self.cookie_name).parse()
        {
            headers.append(SET_COOKIE, cookie);
        }
    }
}

/// Removes the gateway's cookies and returns their names and tasks. Other cookies are handled as
/// bytes, because they need not be ASCII.
fn take_cookies(headers: &mut HeaderMap) -> Vec<(String, u64)> {
    let cookies = || {
        let lines = headers.get_all(COOKIE).into_iter();
        lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii)
    };
    let taken: Vec<(String, u64)> = cookies().filter_map(parse_cookie).collect();
    if taken.is_empty() {
        return taken;
    }
    let others = cookies().filter(|cookie| !cookie.is_empty() && parse_cookie(cookie).is_none());
    let others = others.collect::<Vec<_>>().join(&b"; "[..]);
    match HeaderValue::from_bytes(&others) {
        Ok(others) if !others.is_empty() => headers.insert(COOKIE, others),
        _ => headers.remove(COOKIE),
    };
    taken
}

fn parse_cookie(cookie: &[u8]) -> Option<(String, u64)> {
    cookie.strip_prefix(COOKIE_NAME.as_bytes())?;
    let (name, task) = str::from_utf8(cookie).ok()?.split_once('=')?;
    Some((name.to_string(), u64::from_str_radix(task, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(app: &str, paths: &[&str], cookies: &[&str]) -> (Session, HeaderMap) {
        let line = |line: &&str| (COOKIE, HeaderValue::from_bytes(line.as_bytes()).unwrap());
        let mut headers = cookies.iter().map(line).collect();
        let paths = paths.iter().map(|path| path.to_string()).collect();
        let route = HttpRoute { sticky: true, paths, ..HttpRoute::default() };
        (Session::take(&mut headers, &route, Some(&AppId::new(app))).unwrap(), headers)
    }

    fn new_cookie(session: &Session, task: u64) -> Option<String> {
        let mut headers = HeaderMap::new();
        session.pin(&mut headers, task);
        Some(headers.get(SET_COOKIE)?.to_str().ok()?.split(';').next()?.to_string())
    }

    #[test]
    fn only_the_cookies_of_the_gateway_are_removed() {
        for cookies in [
            &["a=1; mesosphere_server_id=ff; b=\u{fc}"][..],
            &["a=1", "b=\u{fc}", "mesosphere_server_id=ff"],
        ] {
            let (session, headers) = take("/web", &[], cookies);
            assert_eq!(session.task(), Some(255));
            assert_eq!(headers[COOKIE].as_bytes(), "a=1; b=\u{fc}".as_bytes());
        }
        assert!(take("/web", &[], &["mesosphere_server_id=1"]).1.is_empty());
    }

    #[test]
    fn apps_on_one_host_have_separate_sessions() {
        let apps = [("/web", &[][..], 1), ("/api", &["/api"], 2), ("/admin", &["/admin"], 3)];
        let jar =
            apps.map(|(app, paths, task)| new_cookie(&take(app, paths, &[]).0, task).unwrap());
        assert_eq!(jar[0], "mesosphere_server_id=1");
        for (app, paths, task) in apps {
            let (session, headers) = take(app, paths, &[&jar.join("; ")]);
            assert_eq!((session.task(), new_cookie(&session, task)), (Some(task), None), "{app}");
            assert!(headers.is_empty());
        }
    }
}
