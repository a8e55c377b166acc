//! Compiles the protos without `protoc`, and generates a constant for each field number, the list of unary calls and
//! the table of configuration fields.

use protox::prost_reflect::prost_types::FileDescriptorSet;
use std::path::PathBuf;
use tonic_prost_build::manual;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../../proto");
    let files = [
        "ordo/v1/common.proto",
        "ordo/v1/ingest.proto",
        "ordo/v1/work.proto",
        "ordo/v1/delivery.proto",
        "ordo/v1/orders.proto",
        "ordo/v1/backup.proto",
        "ordo/v1/health.proto",
        "ordo/v1/repair.proto",
        "ordo/v1/admin.proto",
        "ordo/v1/search.proto",
        "ordo/v1/status.proto",
        "ordo/v1/watch.proto",
        "ordo/v1/access.proto",
        "ordo/internal/v1/entry.proto",
        "ordo/internal/v1/peer.proto",
    ];
    println!("cargo:rerun-if-changed={}", root.display());
    let descriptors = protox::compile(files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(
        out.join("ordo.bin"),
        prost::Message::encode_to_vec(&descriptors),
    )?;
    for (package, file) in [
        ("ordo.v1", "tags_v1.rs"),
        ("ordo.internal.v1", "tags_internal.rs"),
    ] {
        std::fs::write(out.join(file), tags(&descriptors, package))?;
    }
    std::fs::write(out.join("unary.rs"), unary_calls(&descriptors))?;
    std::fs::write(out.join("settings.rs"), settings(&descriptors))?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::FrameCodec")
        .compile_fds(descriptors)?;
    let servers = [
        service("WorkService", "Work", "crate::v1::WorkRequest", ENCODED),
        service(
            "DeliveryService",
            "Deliver",
            "crate::v1::DeliverRequest",
            ENCODED,
        ),
    ];
    manual::Builder::new().build_client(false).compile(&servers);
    let client = service("WorkService", "Work", ENCODED, "crate::v1::WorkResponse");
    let clients = out.join("clients");
    std::fs::create_dir_all(&clients)?;
    manual::Builder::new()
        .build_server(false)
        .out_dir(clients)
        .compile(&[client]);
    Ok(())
}

/// Generates a module of field number constants for each top-level message of `package`. See `src/tags.rs`.
fn tags(descriptors: &FileDescriptorSet, package: &str) -> String {
    let files = descriptors
        .file
        .iter()
        .filter(|file| file.package() == package);
    let mut code = String::new();
    for message in files.flat_map(|file| &file.message_type) {
        // Use a raw identifier, because the message `Continue` becomes the keyword `continue`.
        code += &format!("pub mod r#{} {{\n", snake_case(message.name()));
        let mut highest = 0;
        for field in &message.field {
            let name = field.name().to_uppercase();
            let tag = field.number();
            code += &format!("    pub const {name}: u32 = {tag};\n");
            highest = highest.max(tag);
        }
        code += &format!("    pub const HIGHEST_TAG: u32 = {highest};\n}}\n");
    }
    code
}

/// Generates the code that `src/unary.rs` includes: the calls of every public service that has no streaming methods.
fn unary_calls(descriptors: &FileDescriptorSet) -> String {
    let files = descriptors.file.iter();
    let public = files.filter(|file| file.package() == "ordo.v1");
    let mut calls = String::new();
    let mut services = String::new();
    for service in public.flat_map(|file| &file.service) {
        let mut all = service.method.iter();
        if all.any(|method| method.client_streaming() || method.server_streaming()) {
            continue;
        }
        let name = service.name();
        let mut methods = String::new();
        for method in &service.method {
            let path = format!("/ordo.v1.{name}/{}", method.name());
            let [request, response] = [method.input_type(), method.output_type()]
                .map(|message| message.trim_start_matches(".ordo.v1."));
            calls += &format!("    {path:?}: {request} -> {response};\n");
            methods += &format!(", {}({request})", snake_case(method.name()));
        }
        services += &format!(
            "    ({name}, $then:ident, $type:ty) => {{ $then!($type, \"ordo.v1.{name}\"{methods}); }};\n"
        );
    }
    format!(
        "calls! {{\n{calls}}}\n\
         /// Calls the macro `$then` with `$type`, the service's full name, and `method(Request)` for each of its methods.\n\
         #[macro_export]\n\
         macro_rules! unary_methods {{\n{services}}}\n"
    )
}

/// Generates the table that `src/mask.rs` includes. For each configuration message it lists all fields, and then the
/// optional fields.
fn settings(descriptors: &FileDescriptorSet) -> String {
    let messages = descriptors.file.iter().flat_map(|file| &file.message_type);
    let mut code = String::new();
    for message in messages.filter(|message| {
        ["InterfaceConfig", "StageConfig", "DestinationConfig"].contains(&message.name())
    }) {
        let [all, optional] = [true, false].map(|is_all| {
            let fields = message
                .field
                .iter()
                .filter(|field| is_all || field.proto3_optional());
            fields
                .map(|field| field.name())
                .collect::<Vec<_>>()
                .join(" ")
        });
        code += &format!("settings!({}: {all}; {optional});\n", message.name());
    }
    code
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

/// The path of the type for messages that a node or a client encodes by hand. See `src/encoded.rs`.
const ENCODED: &str = "crate::encoded::EncodedMessage";

/// Defines a gRPC service with one bidirectional streaming method. Either `input` or `output` is [`ENCODED`].
fn service(service: &str, method: &str, input: &str, output: &str) -> manual::Service {
    let stream = manual::Method::builder()
        .name(method.to_lowercase())
        .route_name(method)
        .input_type(input)
        .output_type(output)
        .codec_path("crate::encoded::EncodedCodec")
        .client_streaming()
        .server_streaming();
    manual::Service::builder()
        .package("ordo.v1")
        .name(service)
        .method(stream.build())
        .build()
}
