//! The manual's shell examples run, its code is that of the example programs, and its links lead somewhere.

mod mirth;
mod tutorial;

use crate::support::shell::{Shell, with_ordo};
use ordo_tests::{Nodes, PATIENCE, free_addresses, listening, ordo};
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use tokio::process::Command;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const PREVIOUS_RELEASE: &str = "acdc07a4";
const QUICK_START: &str = "docs/quickstart.md";
const RECIPES: &str = "docs/guides/recipes.md";
const HTTP_GUIDE: &str = "docs/guides/http-api.md";
const JAVA_EXAMPLES: &str = "sdk/java/examples/src/main/java/io/ordo/examples";
const JAVA_SNIPPETS: &str = "sdk/java/spring-boot-starter/src/test/java/io/ordo/guide";

#[derive(Default)]
struct Page {
    links: Vec<String>,
    anchors: Vec<String>,
    /// The language and the text of each fenced block.
    blocks: Vec<(String, String)>,
}

impl Page {
    fn code(&self, language: &str) -> Vec<&str> {
        let blocks = self.blocks.iter().filter(|(kind, _)| kind == language);
        blocks.map(|(_, code)| code.as_str()).collect()
    }
}

fn read(path: &Path) -> Page {
    parse(&fs::read_to_string(path).unwrap())
}

fn parse(text: &str) -> Page {
    let mut page = Page::default();
    let mut heading = None::<String>;
    let mut in_block = false;
    for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                page.links.push(dest_url.into_string());
            }
            Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
            Event::End(TagEnd::Heading(_)) => page.anchors.push(anchor(&heading.take().unwrap())),
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(kind))) => {
                page.blocks.push((kind.into_string(), String::new()));
                in_block = true;
            }
            Event::End(TagEnd::CodeBlock) => in_block = false,
            Event::Text(text) if in_block => page.blocks.last_mut().unwrap().1.push_str(&text),
            Event::Text(text) | Event::Code(text) => {
                if let Some(heading) = &mut heading {
                    heading.push_str(&text);
                }
            }
            _ => {}
        }
    }
    page
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
    anchor
}

fn pages_in(directory: &Path, recursive: bool, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && recursive {
            pages_in(&path, true, pages);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path.canonicalize().unwrap());
        }
    }
}

#[test]
fn every_link_leads_to_a_file_and_heading_and_the_index_lists_every_page() {
    let root = Path::new(ROOT);
    let mut pages = Vec::new();
    pages_in(root, false, &mut pages);
    pages_in(&root.join("docs"), true, &mut pages);
    let readme = root.join("README.md").canonicalize().unwrap();
    let index = root.join("docs/README.md").canonicalize().unwrap();
    let mut problems = Vec::new();
    let mut listed = vec![readme, index.clone()];
    for path in &pages {
        for link in read(path).links.iter().filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => Ok(path.clone()),
                _ => path.with_file_name(file).canonicalize(),
            };
            match target {
                Ok(to) if anchor.is_empty() || read(&to).anchors.iter().any(|it| it == anchor) => {
                    listed.extend((*path == index).then_some(to));
                }
                _ => problems.push(format!("{}: {link} is broken", path.display())),
            }
        }
    }
    let unlisted = pages.iter().filter(|path| !listed.contains(path));
    problems
        .extend(unlisted.map(|path| format!("docs/README.md has no link to {}", path.display())));
    assert!(pages.len() > 1 && problems.is_empty(), "{problems:#?}");
}

/// Whether the lines of `code` are consecutive lines of a file in `directory`, apart from their indentation.
fn is_excerpt(code: &str, directory: &Path) -> bool {
    let excerpt: Vec<&str> = code.lines().map(str::trim).collect();
    let paths = fs::read_dir(directory).unwrap();
    let paths = paths.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).any(|path| {
        let source = fs::read_to_string(path).unwrap();
        let lines: Vec<&str> = source.lines().map(str::trim).collect();
        !excerpt.is_empty() && lines.windows(excerpt.len()).any(|it| it == excerpt)
    })
}

#[test]
fn the_guides_quote_every_example_from_a_program_in_each_language() {
    let languages = [
        ("rust", "crates/client/examples"),
        ("java", JAVA_EXAMPLES),
        ("python", "sdk/python/examples"),
    ];
    let root = Path::new(ROOT);
    for guide in ["producers", "workers", "consumers", "recipes"] {
        let page = read(&root.join(format!("docs/guides/{guide}.md")));
        let examples = page.code("rust").len();
        assert!(examples > 0, "{guide}.md has no examples");
        for (language, directory) in languages {
            let blocks = page.code(language);
            assert_eq!(blocks.len(), examples, "{language} blocks in {guide}.md");
            for code in blocks {
                assert!(
                    is_excerpt(code, &root.join(directory)),
                    "{guide}.md has code that is in no file of {directory}:\n{code}"
                );
            }
        }
    }
}

#[test]
fn every_java_block_is_an_excerpt_of_compiled_code() {
    let root = Path::new(ROOT);
    let mut pages = Vec::new();
    pages_in(&root.join("docs"), true, &mut pages);
    let directories = [root.join(JAVA_EXAMPLES), root.join(JAVA_SNIPPETS)];
    for path in &pages {
        for code in read(path).code("java") {
            assert!(
                directories.iter().any(|it| is_excerpt(code, it)),
                "{} has code that is in no file of {JAVA_EXAMPLES} or {JAVA_SNIPPETS}:\n{code}",
                path.display()
            );
        }
    }
}

/// Runs a page's `sh` blocks as one script, in an empty directory and on a new cluster.
async fn run_examples(page: Page) {
    let script = page.code("sh").concat();
    assert!(script.contains("ordo "), "the page has no examples");
    let nodes = Nodes::three().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    run_script(&script, &nodes, directory.path()).await;
}

/// Runs a script that must succeed, and kills the jobs that it leaves behind.
async fn run_script(script: &str, nodes: &Nodes, directory: &Path) {
    let log = nodes.directory().join("log");
    let output = File::create(&log).unwrap();
    let mut bash = with_ordo("bash", nodes)
        .args(["-e", "-x", "-o", "pipefail", "-c", script])
        .current_dir(directory)
        .stdout(output.try_clone().unwrap())
        .stderr(output)
        .process_group(0)
        .spawn()
        .unwrap();
    let group = Pid::from_raw(bash.id().unwrap() as i32).unwrap();
    let status = tokio::time::timeout(5 * PATIENCE, bash.wait()).await;
    // The group is gone unless the script left jobs in the background.
    let _ = kill_process_group(group, Signal::KILL);
    let printed = fs::read_to_string(log).unwrap();
    assert!(status.is_ok_and(|it| it.unwrap().success()), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_quick_start_run() {
    run_examples(read(&Path::new(ROOT).join(QUICK_START))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_the_recipes_run() {
    run_examples(read(&Path::new(ROOT).join(RECIPES))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_order_in_the_http_guide_arrives_once_with_its_items() {
    let page = read(&Path::new(ROOT).join(HTTP_GUIDE));
    let blocks = page.code("sh");
    let order = blocks.iter().find(|code| code.contains("order/finish"));
    let shell = Shell::new().await;
    let server = free_addresses(1)[0];
    // As with `ordo dev`, for which the guide is written.
    shell.write("web.toml", "anonymous = true");
    let _web = shell.start(&format!("ordo web --config web.toml --listen {server}"));
    listening(server).await;
    let setup = blocks[0].replace("127.0.0.1:7480", &server.to_string());
    let script = format!(
        "set -e; export no_proxy='*'\n{setup}{}",
        order.unwrap().repeat(2)
    );
    let printed = shell.ok(&script).await;
    assert_eq!(printed.matches(r#"{"sequence":1}"#).count(), 2, "{printed}");
    shell
        .ok("ordo consume lab/orders --count 1 --exec 'ordo order unpack >items'")
        .await;
    let items = [
        r#"{"key":"test","payload":"glucose"}"#,
        r#"{"key":"label","payload_base64":"AAH/"}"#,
    ];
    assert_eq!(shell.read("items").lines().collect::<Vec<_>>(), items);
}

#[tokio::test(flavor = "multi_thread")]
async fn by_default_a_bad_message_gets_three_attempts_and_its_key_goes_on() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#"
        ordo interface create RAD --stage validate
        printf '%s\n' odd refused later | ordo produce RAD --key ann
        ordo work --stage validate --exec 'test "$(cat)" != odd || { echo >>in-stage; exit 1; }' &
        # The consumer acknowledges the first message's skip marker and the last message.
        ordo consume RAD --count 2 --exec 'order=$(cat); echo "$order" >>at-receiver; test "$order" != refused'
        test "$(wc -l <in-stage)" = 3
        test "$(xargs <at-receiver)" = 'refused refused refused later'
        ordo --output json interface show RAD | grep '"dead_letters": 2'
    "#;
    run_script(script, &Nodes::three().await.unwrap(), directory.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the git history"]
async fn the_examples_in_the_manual_of_the_previous_release_still_run() {
    for page in [QUICK_START, RECIPES] {
        let file = format!("{PREVIOUS_RELEASE}:{page}");
        let shown = Command::new("git")
            .args(["-C", ROOT, "show", &file])
            .output();
        let shown = shown.await.unwrap();
        assert!(shown.status.success(), "{shown:?}");
        run_examples(parse(&String::from_utf8(shown.stdout).unwrap())).await;
    }
}

#[tokio::test]
async fn the_program_runs_without_the_build_environment() {
    let output = Command::new(ordo()).arg("--version").env_clear().output();
    let output = output.await.unwrap();
    assert!(output.status.success(), "{output:?}");
}
