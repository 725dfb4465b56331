//! Renders `sso ls` and `sso rules`.

use crate::error::CliResult;
use crate::render::list::{choose_format, print_rows};
use crate::times::to_seconds_text;
use swarm_template::{Formats, Header, Row};
use swarm_types::access::{SsoListing, SsoProviderStatus, SsoRuleStatus};

const PROVIDER_FORMATS: Formats = Formats {
    table: "table {{.Name}}\t{{.For}}\t{{.Issuer}}\t{{.Audience}}\t{{.Expiry}}\t{{.Error}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Name}}",
};
const RULE_FORMATS: Formats = Formats {
    table: "table {{.ID}}\t{{.Provider}}\t{{.Conditions}}\t{{.Rights}}\t{{.Author}}\t\
            {{.Expires}}\t{{.Error}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.ID}}",
};

pub(super) fn print_providers(listing: SsoListing, format: Option<&str>) -> CliResult {
    let header = Header::new([
        ("Name", "NAME"),
        ("For", "FOR"),
        ("Issuer", "ISSUER"),
        ("Audience", "AUDIENCE"),
        ("Scope", "SCOPE"),
        ("Expiry", "EXPIRY"),
        ("Error", "ERROR"),
    ]);

    let url = listing.urls.first().map_or("", String::as_str);
    let rows = listing.providers.iter().map(|provider| provider_row(provider, url));
    print_rows(&PROVIDER_FORMATS, choose_format(format, "", false), false, &header, rows)
}

fn provider_row(provider: &SsoProviderStatus, url: &str) -> Row {
    let spec = &provider.spec;
    let (clients, audience) =
        if spec.serves_jobs() { ("jobs", url) } else { ("people", spec.client_id.as_str()) };

    Row::new("formatter.providerContext")
        .column("Name", provider.name.as_str())
        .column("For", clients)
        .column("Issuer", spec.issuer.as_str())
        .column("Audience", audience)
        .column("Scope", spec.scope.as_str())
        .column("Expiry", format!("{:#}", jiff::SignedDuration::from_nanos(spec.expiry)))
        .column("Error", if provider.suspended { "suspended" } else { provider.error.as_str() })
}

pub(super) fn print_rules(listing: SsoListing, format: Option<&str>) -> CliResult {
    let header = Header::new([
        ("ID", "ID"),
        ("Provider", "PROVIDER"),
        ("Conditions", "CONDITIONS"),
        ("Rights", "RIGHTS"),
        ("Author", "AUTHOR"),
        ("Expires", "EXPIRES"),
        ("Error", "ERROR"),
    ]);

    let rows = listing.rules.into_iter().map(rule_row);
    print_rows(&RULE_FORMATS, choose_format(format, "", false), false, &header, rows)
}

fn rule_row(SsoRuleStatus { provider, rule, error }: SsoRuleStatus) -> Row {
    Row::new("formatter.ruleContext")
        .column("ID", rule.id.as_str())
        .column("Provider", provider)
        .column("Conditions", rule.spec.describe_conditions())
        .column("Rights", rule.spec.rights.to_string())
        .column("Author", rule.origin.issuers.first().map_or("", |author| author.name.as_str()))
        .column("Expires", rule.expires_at.map(to_seconds_text).unwrap_or_default())
        .column("Error", error)
}
