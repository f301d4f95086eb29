//! A Pi's firmware reads its settings from the slot that it boots, so an update must carry the user's
//! changes to the other slot.

pub const CONFIG_FILE: &str = "config.txt";
pub const CMDLINE_FILE: &str = "cmdline.txt";
/// The directory of a slot that has both files as they were shipped.
pub const DEFAULTS_DIR: &str = "defaults";

/// Returns the `next` release's content of a file, followed by what the user has added to the
/// `shipped` one. In both files, a later setting overrides an earlier one.
pub fn carry_over(name: &str, shipped: &str, edited: &str, next: &str) -> String {
    let separator = if name == CMDLINE_FILE { " " } else { "\n" };
    let items = |text: &str| -> Vec<String> {
        let lines = text.lines().flat_map(|line| line.split(separator)).map(str::trim);
        lines.filter(|item| !item.is_empty()).map(String::from).collect()
    };
    let mut added = items(edited);
    for item in items(shipped) {
        // A second occurrence is the user's, for example in a section for one model.
        if let Some(at) = added.iter().position(|other| *other == item) {
            added.remove(at);
        }
    }
    [items(next), added].concat().join(separator) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_users_changes_are_carried_over() {
        let (shipped, next) = ("kernel=a\nuart=1\n", "kernel=b\nuart=1\n");
        let edited = "kernel=a\r\nuart=1\r\n[pi4]\r\nuart=0\r\n[pi3]\r\nuart=1\r\n";
        let once = carry_over(CONFIG_FILE, shipped, edited, next);
        assert_eq!(once, "kernel=b\nuart=1\n[pi4]\nuart=0\n[pi3]\nuart=1\n");
        assert_eq!(carry_over(CONFIG_FILE, next, &once, next), once);
        assert_eq!(carry_over(CONFIG_FILE, shipped, shipped, next), next);
        let arguments =
            carry_over(CMDLINE_FILE, "old quiet\n", "q=1:u old\nquiet x", "new quiet\n");
        assert_eq!(arguments, "new quiet q=1:u x\n");
    }
}
