//! The options that choose an output format.

use std::ffi::OsStr;

use clap::{
    Arg, Args as ClapArgs, Command, ValueEnum,
    builder::{PossibleValue, TypedValueParser},
    error::ErrorKind,
};

use super::{columns::Columns, json_path::Path, template::Template};

/// The value of `-o`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Output {
    #[default]
    Table,
    Wide,
    Json,
    Yaml,
    Name,
    JsonPath(Template),
    CustomColumns(Columns),
}

#[derive(Clone, Debug, Default, ClapArgs)]
pub struct OutputFormat {
    /// Output format: table, wide, json, yaml, name, jsonpath=TEMPLATE or custom-columns=HEADING:PATH,...
    #[arg(
        short,
        long,
        default_value = "table",
        hide_default_value = true,
        hide_possible_values = true,
        value_name = "FORMAT",
        value_parser = OutputParser
    )]
    pub output: Output,
}

/// Options of commands that list objects.
#[derive(Clone, Debug, Default, ClapArgs)]
pub struct ListOptions {
    #[command(flatten)]
    pub format: OutputFormat,
    /// Print tables without their headings
    #[arg(long)]
    pub no_headers: bool,
    /// Sort by a field of the JSON output, such as .metadata.name
    #[arg(long, value_name = "PATH", value_parser = Path::read)]
    pub sort_by: Option<Path>,
}

/// The value of `--log-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// A message with fields as key=value
    Text,
    /// JSON objects
    Json,
}

/// Parses formats, of which two have a parameter.
#[derive(Clone, Debug)]
struct OutputParser;

const JSON_PATH: &str = "jsonpath=";
const CUSTOM_COLUMNS: &str = "custom-columns=";

impl Output {
    const PLAIN: [(&str, Output); 5] = [
        ("table", Output::Table),
        ("wide", Output::Wide),
        ("json", Output::Json),
        ("yaml", Output::Yaml),
        ("name", Output::Name),
    ];

    /// Returns `None` for unknown formats, and an error for invalid parameters.
    pub fn read(text: &str) -> Option<Result<Output, String>> {
        if let Some(template) = text.strip_prefix(JSON_PATH) {
            return Some(Template::read(template).map(Output::JsonPath));
        }
        if let Some(columns) = text.strip_prefix(CUSTOM_COLUMNS) {
            return Some(Columns::read(columns).map(Output::CustomColumns));
        }
        Output::PLAIN.into_iter().find(|(name, _)| *name == text).map(|(_, output)| Ok(output))
    }
}

impl TypedValueParser for OutputParser {
    type Value = Output;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Output, clap::Error> {
        let text = value.to_string_lossy();
        match Output::read(&text) {
            Some(Ok(output)) => Ok(output),
            Some(Err(reason)) => Err(command.clone().error(ErrorKind::ValueValidation, reason)),
            // Reports the known formats, and the most similar one.
            None => {
                let known: Vec<PossibleValue> = self.possible_values().into_iter().flatten().collect();
                let known = clap::builder::PossibleValuesParser::new(known);
                Err(known.parse_ref(command, arg, value).err().unwrap_or_else(|| {
                    command.clone().error(ErrorKind::InvalidValue, format!("{text:?} is not a format"))
                }))
            }
        }
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let plain = Output::PLAIN.into_iter().map(|(name, _)| name);
        Some(Box::new(plain.chain([JSON_PATH, CUSTOM_COLUMNS]).map(PossibleValue::new)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_formats_with_parameters() {
        assert!(matches!(Output::read("json"), Some(Ok(Output::Json))));
        assert!(matches!(Output::read("jsonpath={.a}"), Some(Ok(Output::JsonPath(_)))));
        assert!(matches!(Output::read("jsonpath={.a"), Some(Err(_))));
        assert!(matches!(Output::read("custom-columns=A:.a"), Some(Ok(Output::CustomColumns(_)))));
        assert!(Output::read("xml").is_none());
    }
}
