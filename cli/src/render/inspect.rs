//! Output of the `inspect` commands: the daemon's JSON or a rendered template.

use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::print;
use swarm_template::{MissingKey, ObjectKind, Template, client_functions, json};

#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct InspectFlags {
    #[arg(short = 'f', long, value_name = "string", help = crate::render::list::INSPECT_FORMAT_HELP)]
    pub(crate) format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long, boolean_flag())]
    pub(crate) pretty: Option<bool>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct InspectArgs {
    #[command(flatten)]
    pub(crate) inspect: InspectFlags,
    #[arg(hide = true)]
    pub(crate) args: Vec<String>,
}

pub(crate) enum InspectFormat {
    /// An indented JSON array.
    Indented,
    /// A JSON array on one line.
    Compact,
    /// The human-readable layout of `--pretty`.
    Pretty,
    Template(Box<Template>),
}

impl InspectFormat {
    pub(crate) fn parse(format: &str) -> CliResult<Self> {
        match format {
            "" | "raw" => Ok(Self::Indented),
            "json" => Ok(Self::Compact),
            "pretty" => Ok(Self::Pretty),
            _ if format.starts_with("pretty") => {
                Err("cannot supply extra formatting options to the pretty template".into())
            }
            _ => Template::parse(format, &client_functions())
                .map(|template| Self::Template(Box::new(template)))
                .map_err(|e| CliError::template(format!("template parsing error: {e}"))),
        }
    }
}

/// Runs `inspect` for a kind of object that Docker lacks. The text of `pretty` has no final line
/// end.
pub(crate) async fn print_objects<T: serde::de::DeserializeOwned>(
    flags: &InspectFlags,
    paths: impl Iterator<Item = String>,
    pretty: fn(&T) -> String,
    cli: &Cli,
) -> CliResult {
    let format = flags.format.as_deref().unwrap_or_default();
    let form = match (format, flags.pretty.unwrap_or_default()) {
        ("", true) => InspectFormat::Pretty,
        (_, true) => return Err("--format is incompatible with human friendly format".into()),
        (format, false) => InspectFormat::parse(format)?,
    };

    if matches!(form, InspectFormat::Pretty) {
        let mut texts = Vec::new();
        for path in paths {
            texts.push(pretty(&cli.api.get(&path).await?) + "\n");
        }
        return print(&texts.join("\n"));
    }

    let mut output = InspectOutput::new(form);
    for path in paths {
        output.add(None, cli.api.get_text(&path).await);
    }
    output.finish()
}

/// Renders an object with its Go types, and falls back to the raw JSON if that fails.
fn render(template: &Template, kind: ObjectKind, json: &str) -> CliResult<String> {
    let typed = kind.typed(json).map(|typed| template.render(&typed));
    if let Some(Ok(text)) = typed {
        return Ok(text);
    }

    let raw = json::parse(json).map_err(|e| CliError::new(e.to_string()))?;
    let plain = template.clone().missing_key(MissingKey::Error).render(&raw);
    // If both attempts fail, the first error is more useful because it names documented types.
    plain.map_err(|error| match typed {
        Some(Err(first)) => CliError::new(format!("template parsing error: {first}")),
        _ => CliError::new(format!("template parsing error: {error}")),
    })
}

/// Renders an object whose Go type is unknown. The second attempt imitates the type: `Id` is also
/// `ID`, and an omitted field is empty.
fn render_untyped(template: &Template, text: &str) -> CliResult<String> {
    let raw = json::parse(text).map_err(|e| CliError::new(e.to_string()))?;
    if let Ok(rendered) = template.clone().missing_key(MissingKey::Error).render(&raw) {
        return Ok(rendered);
    }

    let mut fields: serde_json::Map<String, serde_json::Value> =
        serde_json::from_str(text).map_err(|e| CliError::new(e.to_string()))?;
    if let Some(id) = fields.get("Id").cloned() {
        fields.insert("ID".to_owned(), id);
    }

    let object = swarm_template::Value::from(&serde_json::Value::Object(fields));
    template
        .render(&object)
        .map_err(|error| CliError::new(format!("template parsing error: {error}")))
}

/// Collects the objects and the errors of one `inspect` command.
pub(crate) struct InspectOutput {
    template: Option<Box<Template>>,
    compact: bool,
    objects: Vec<String>,
    rendered: String,
    failures: Vec<CliError>,
}

impl InspectOutput {
    /// The caller handles `InspectFormat::Pretty` itself.
    pub(crate) fn new(form: InspectFormat) -> Self {
        let compact = matches!(form, InspectFormat::Compact);
        let template =
            if let InspectFormat::Template(template) = form { Some(template) } else { None };
        Self {
            template,
            compact,
            objects: Vec::new(),
            rendered: String::new(),
            failures: Vec::new(),
        }
    }

    /// Adds the JSON of an object, or the error from fetching it.
    pub(crate) fn add(&mut self, kind: impl Into<Option<ObjectKind>>, json: CliResult<String>) {
        let shown = json.and_then(|json| {
            let Some(template) = &self.template else {
                self.objects.push(json);
                return Ok(());
            };

            self.rendered.push_str(&match kind.into() {
                Some(kind) => render(template, kind, &json)?,
                None => render_untyped(template, &json)?,
            });
            self.rendered.push('\n');
            Ok(())
        });
        self.failures.extend(shown.err());
    }

    /// Prints the objects and returns the collected errors.
    pub(crate) fn finish(self) -> CliResult {
        let text = match (&self.template, self.compact) {
            (Some(_), _) if self.rendered.is_empty() => Ok("\n".to_owned()),
            (Some(_), _) => Ok(self.rendered),
            (None, _) if self.objects.is_empty() => Ok("[]\n".to_owned()),
            (None, true) => swarm_template::json_array_compact(&self.objects),
            (None, false) => swarm_template::json_array(&self.objects),
        };

        print(&text.map_err(|e| CliError::new(e.to_string()))?)?;
        CliError::join(self.failures)
    }
}
