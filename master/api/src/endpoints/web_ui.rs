//! The endpoints of the web UI.

use crate::endpoint::{
    Endpoint, PathBehavior, Requirement, Resource, ResponseFormat, ServedBy, resources,
};
use crate::web_ui;
use http::Method;

resources! {
    // The leader serves the assets, so that they match its pages during a rolling upgrade.
    "/ui/assets/{version}/{name+}", Leader, Public { GET View Any => |_, at, _| web_ui::asset(at.text(0), at.text(1)) }
    "/ui/style.css", Leader, Public { GET View Any => |_, _, _| web_ui::asset("", "style.css") }
    "/ui/script.js", Leader, Public { GET View Any => |_, _, _| web_ui::asset("", "script.js") }
    "/ui/create.js", Leader, Public { GET View Any => |_, _, _| web_ui::asset("", "create.js") }
    "/ui/terminal.js", Leader, Public { GET View Any => |_, _, _| web_ui::asset("", "terminal.js") }
    "/ui/terminal.css", Leader, Public { GET View Any => |_, _, _| web_ui::asset("", "vendor/xterm.css") }
    "/ui/icon.svg", Leader, Public { GET View Any => |_, _, _| web_ui::asset("", "icon.svg") }
    "/ui/login", Leader, Public {
        GET View Any => |call, _, _| web_ui::login_form(call),
        POST Own Any => |call, _, content| web_ui::log_in(call, content.body).await,
    }
    "/ui/first-user", Leader, Public {
        POST Own Any => |call, _, content| web_ui::first_user(call, content.body).await,
    }
    "/ui/logout", Leader { POST Own Any => |call, _, _| web_ui::log_out(call).await }
    "/ui/part/images", Leader { GET ViewAll Any => |call, _, _| web_ui::images(call).await }
    "/ui/part/volumes", Leader { GET View Any => |call, _, _| web_ui::volumes(call).await }
    "/ui/part/masters", Leader { GET View Any => |call, _, _| web_ui::masters(call) }
    "/ui/part/join", Leader { GET Trusted Any => |call, _, _| web_ui::join(call) }
    "/ui/vendor-data", Leader { GET Trusted Any => |call, _, _| web_ui::vendor_data(call) }
    "/ui/part/os/{agent+}", Leader { GET ViewAll Any => |call, at, _| web_ui::os(call, at.text(0)).await }
    "/ui/part/os-log/{agent+}", Leader { GET Admin Any => |call, at, _| web_ui::os_log(call, at.text(0)).await }
    "/ui/part/usage/apps/{app+}", Leader {
        GET View Any => |call, at, _| web_ui::usage_of_app(call, &at.app()).await,
    }
    "/ui/part/usage/machines/{agent+}", Leader {
        GET View Any => |call, at, _| web_ui::usage_of_node(call, at.text(0)).await,
    }
    "/ui/backup", Leader { POST VerifiedAdmin Any => |call, _, content| web_ui::backup(call, content.body).await }
    "/ui/live/{path*}", Leader {
        GET Own Stream => |call, at, content| web_ui::live(call, at.text(0), content.upgrade),
    }
    "/ui/logs/{app+}", Leader {
        GET Own Stream => |call, at, content| web_ui::logs(call, at.text(0), content.upgrade),
    }
    "/ui/{path*}", Leader { GET Own Any => |call, at, _| web_ui::view(call, at.text(0)).await }
}
