//! The web UI's pages. The leader serves the assets, so that they match its pages during a rolling upgrade.

use super::content::Empty;
use super::declare::operations;

operations! {
    "/ui/assets/{version}/{name+}" (version, name) Leader, Public { GET UiAsset: View Any; }
    "/ui/login" () Leader, Public {
        GET UiLoginForm: View Any ?(next: Option<String>, created: bool, setup: bool);
        POST UiLogIn: Own Any;
    }
    "/ui/first-user" () Leader, Public { POST UiFirstUser: Own Any; }
    "/ui/logout" () Leader { POST UiLogOut: Own Any; }
    "/ui/part/images" () Leader { GET UiImages: ViewAll Any; }
    "/ui/part/volumes" () Leader { GET UiVolumes: View Any ?(id: Option<String>); }
    "/ui/part/masters" () Leader { GET UiMasters: View Any; }
    "/ui/part/certificates" () Leader { GET UiCertificates: ViewAll Any; }
    "/ui/support-bundle" () Leader { GET UiSupportBundle: Trusted Any; }
    "/ui/recover" () Node, Public { GET UiRecoveryForm: View Any; POST UiRecover: Own Any; }
    "/ui/part/remedy" () Leader { GET UiRemedy: View Any ?(steps: String); }
    "/ui/part/drain/{agent+}" (agent) Leader { GET UiDrain: View Any; }
    "/ui/part/protection/{name+}" (name) Leader { GET UiProtection: Change Any; }
    "/ui/part/what-if" () Leader { GET UiWhatIf: ViewAll Any ?(node: Option<String>); }
    "/ui/part/backups" () Leader { GET UiBackups: Trusted Any; }
    "/ui/part/join" () Leader { GET UiJoin: Trusted Any ?(agent: bool); }
    "/ui/vendor-data" () Leader { GET UiVendorData: Trusted Any ?(from: String, checksum: String, agent: bool, lasting: bool); }
    "/ui/part/os/{agent+}" (agent) Leader { GET UiOs: ViewAll Any; }
    "/ui/part/os-log/{agent+}" (agent) Leader { GET UiOsLog: Admin Any ?(saved: bool); }
    "/ui/part/usage/apps/{app+}" (app) Leader { GET UiAppUsage: View Any ?(span: Option<String>); }
    "/ui/part/usage/machines/{agent+}" (agent) Leader { GET UiNodeUsage: View Any ?(span: Option<String>); }
    "/ui/backup" () Leader { POST UiBackup: VerifiedAdmin Any; }
    "/ui/live/{path*}" (path) Leader { GET UiLive: Own Stream => 101 Empty; }
    "/ui/logs/{app+}" (app) Leader {
        GET UiLogs: Own Stream ?(
            instance: Option<String>, task: Option<String>, follow: bool, tail: Option<u32>, since: Option<String>,
            until: Option<String>, grep: Option<String>, stderr: Option<bool>
        ) => 101 Empty;
    }
    "/ui/{path*}" (path) Leader { GET UiPage: Own Any; }
}
