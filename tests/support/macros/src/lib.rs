//! The `#[e2e]` attribute. It is a separate crate because Rust requires that of procedural macros.

use proc_macro::{TokenStream, TokenTree};

/// Registers a function as an end-to-end test.
///
/// | Argument | Meaning |
/// |---|---|
/// | `full` | The test runs in `make test-full`, but not in `make test`. |
/// | `ci` | Like `full`, and the test also runs in `make test-ci`. |
/// | `soak` | The test runs only in `make soak`. |
/// | `slots = 3` | Its share of the host. The default is 1, which suits one node. |
/// | `alone` | It takes all slots, because its result depends on the speed of the host. |
/// | `seconds = 60` | Its usual duration, if it is long. The longest tests start first. |
/// | `with = fixture` | The test is passed to this function, which sets it up and calls it. |
#[proc_macro_attribute]
pub fn e2e(arguments: TokenStream, mut function: TokenStream) -> TokenStream {
    let mut tokens = function.clone().into_iter();
    tokens.find(|token| matches!(token, TokenTree::Ident(word) if word.to_string() == "fn"));
    let name = tokens.next().expect("#[e2e] applies to a function");

    let (mut run, mut options) = (name.to_string(), String::new());
    for argument in arguments.to_string().split(',').filter(|text| !text.trim().is_empty()) {
        let (key, value) = argument.split_once('=').unwrap_or((argument, ""));
        match key.trim() {
            "with" => run = format!("|| {value}({name})"),
            method => options += &format!(".{method}({value})"),
        }
    }
    let registration = format!(
        "::bramble_tests::runner::submit! {{
            ::bramble_tests::runner::Test::new(module_path!(), \"{name}\", {run}){options}
        }}"
    );
    function.extend(registration.parse::<TokenStream>().expect("the arguments are valid tokens"));
    function
}
