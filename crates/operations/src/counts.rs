//! Message counts per hour or day, in a given time zone.

use jiff::civil::Date;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ToSpan, ZonedDateTime};
use ordo_client::proto::CountMessagesRequest;
use ordo_client::{Admin, CallError};
use ordo_format::Row;
use ordo_wire::limits::COUNT_PERIODS_MAX;
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::query::require_interfaces;
use crate::refused;
use crate::spreadsheet::SpreadsheetFormat;

const ZONE_ALLOWED: &str = "a name such as Europe/Berlin or UTC";
const MINUTE_FORMAT: &str = "%Y-%m-%d %H:%M%:z";

/// The length of a period.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum CountBy {
    /// An hour.
    Hour,
    /// A calendar day.
    #[default]
    Day,
}

/// What is counted. An empty text stands for the default.
#[derive(Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CountQuery {
    /// Only this interface. Not together with `prefix`.
    pub interface: String,
    /// Only interfaces whose names begin with this.
    pub prefix: String,
    /// The length of a period. Default: day.
    #[param(inline)]
    pub by: CountBy,
    /// The first day, such as 2026-01-05. Default: six days before the last day, or the last day itself when counting
    /// by hour.
    pub from: String,
    /// The last day. Default: today.
    pub through: String,
    /// A time zone, such as Europe/Berlin. Default: UTC.
    pub zone: String,
}

/// Numbers of messages by period, counted from the unfinished messages and the records that are still kept.
#[derive(Debug, Serialize, ToSchema)]
pub struct MessageCounts {
    /// The time zone.
    pub zone: String,
    /// The counts for each period, oldest first.
    pub periods: Vec<MessageCount>,
    /// The sum of all periods.
    pub total: MessageCount,
    /// Records before this time have expired, in milliseconds since 1970; 0 if none has.
    pub complete_from_ms: u64,
    /// A human-readable warning if expired records make a period incomplete; otherwise empty.
    pub note: String,
}

/// The numbers of messages in one period. A message counts in the period in which it got its sequence.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct MessageCount {
    /// The period's day, or its hour with the offset from UTC.
    pub period: String,
    /// The start of the period, in milliseconds since 1970.
    pub from_ms: u64,
    /// The start of the next period, in milliseconds since 1970.
    pub before_ms: u64,
    /// Messages from producers, without duplicates and copies.
    pub accepted: u64,
    /// Messages and copies that failed in a stage, or that a receiver refused.
    pub failed: u64,
    /// Copies: resends, reprocessed messages, redrives at the tail, and messages that were requeued behind those.
    pub resent: u64,
    /// Messages among `failed` that a stage or a receiver has finally rejected.
    pub finally_rejected: u64,
    /// False if records of this period may have expired.
    pub complete: bool,
}

impl CountQuery {
    /// Counts the messages in each period. The default time zone is this machine's if `is_local` is set, and otherwise
    /// UTC.
    pub async fn run(&self, admin: &Admin, is_local: bool) -> Result<MessageCounts, CallError> {
        let zone = match self.zone.trim() {
            "" if is_local => match (TimeZone::try_system(), std::env::var("TZ")) {
                (Err(_), Ok(name)) => zone_named("TZ", &name)?,
                (zone, _) => zone.unwrap_or(TimeZone::UTC),
            },
            "" => TimeZone::UTC,
            name => zone_named("zone", name)?,
        };
        let starts = self.boundaries(&Timestamp::now().to_zoned_datetime(zone.clone()))?;
        let unix_ms = |at: &ZonedDateTime| at.timestamp().as_millisecond().max(0) as u64;
        let empty = |period: String, from, before| MessageCount {
            period,
            from_ms: unix_ms(from),
            before_ms: unix_ms(before),
            ..MessageCount::default()
        };
        let format = if self.by == CountBy::Day {
            "%Y-%m-%d"
        } else {
            MINUTE_FORMAT
        };
        let mut periods: Vec<_> = starts
            .windows(2)
            .map(|bounds| {
                empty(
                    bounds[0].strftime(format).to_string(),
                    &bounds[0],
                    &bounds[1],
                )
            })
            .collect();
        let mut total = empty("total".to_owned(), &starts[0], &starts[periods.len()]);
        let mut request = CountMessagesRequest {
            prefix: self.prefix.clone(),
            interface: self.interface.clone(),
            boundaries_ms: starts.iter().map(unix_ms).collect(),
            cursor: String::new(),
        };
        require_interfaces(admin, &self.prefix).await?;
        let mut complete_from_ms = 0;
        loop {
            let page = admin.count_messages(request.clone()).await?;
            complete_from_ms = page.complete_from_ms.max(complete_from_ms);
            for (period, count) in periods.iter_mut().zip(page.counts) {
                for sum in [period, &mut total] {
                    sum.accepted += count.accepted;
                    sum.failed += count.failed;
                    sum.resent += count.resent;
                    sum.finally_rejected += count.finally_rejected;
                    sum.complete = sum.from_ms >= complete_from_ms;
                }
            }
            request.cursor = page.next_cursor;
            if request.cursor.is_empty() {
                break;
            }
        }
        let end = if total.complete {
            None
        } else {
            Timestamp::from_millisecond(complete_from_ms as i64).ok()
        };
        let note = end.map_or_else(String::new, |end| {
            let end = end.to_zoned_datetime(zone.clone());
            format!("Records before {} have expired (setting: keep_records), so earlier counts may be too low.", end.strftime(MINUTE_FORMAT))
        });
        let zone = zone
            .iana_name()
            .map_or_else(|| starts[0].strftime("UTC%:z").to_string(), str::to_owned);
        Ok(MessageCounts {
            zone,
            periods,
            total,
            complete_from_ms,
            note,
        })
    }

    /// Returns the start of each period, followed by the end of the last period.
    fn boundaries(&self, now: &ZonedDateTime) -> Result<Vec<ZonedDateTime>, CallError> {
        let day = |field, text: &str, default| match text.trim() {
            "" => Ok(default),
            text => Date::strptime("%Y-%m-%d", text)
                .ok()
                .filter(|date| (1970..9999).contains(&date.year()))
                .ok_or_else(|| invalid(field, text, "a day such as 2026-01-05")),
        };
        let last = day("through", &self.through, now.date())?;
        let is_by_day = self.by == CountBy::Day;
        let first = day(
            "from",
            &self.from,
            if is_by_day { last - 6.days() } else { last },
        )?;
        let start_of = |day: Date| {
            day.to_zoned_datetime(now.time_zone().clone())
                .expect("the year is in range")
        };
        let end = start_of(last + 1.day());
        let next = |at: &ZonedDateTime| {
            Some(if is_by_day {
                start_of(at.date() + 1.day())
            } else {
                at + 1.hour()
            })
        };
        let starts = std::iter::successors(Some(start_of(first)), next).take_while(|at| *at < end);
        let mut starts: Vec<_> = starts.take(COUNT_PERIODS_MAX + 1).collect();
        if !(1..=COUNT_PERIODS_MAX).contains(&starts.len()) {
            let allowed =
                format!("a day that leaves 1 to {COUNT_PERIODS_MAX} periods through {last}");
            return Err(invalid("from", &first.to_string(), &allowed));
        }
        starts.push(end);
        Ok(starts)
    }
}

/// Looks up a time zone in the system's database, which may be newer, and then in the bundled database. Some systems
/// omit older names, such as `Asia/Calcutta`.
fn zone_named(field: &'static str, name: &str) -> Result<TimeZone, CallError> {
    TimeZone::get(name)
        .or_else(|_| TimeZoneDatabase::bundled().get(name))
        .map_err(|_| invalid(field, name, ZONE_ALLOWED))
}

fn invalid(field: &str, value: &str, allowed: &str) -> CallError {
    refused(Failure::field(
        field,
        format!("{field} is {}; allowed: {allowed}", quoted(value)),
    ))
}

impl MessageCounts {
    /// Formats the periods as a CSV file.
    pub fn csv(&self) -> Vec<u8> {
        /// Index of the `zone` column. Readers of the file rely on the positions of the columns.
        const ZONE_COLUMN: usize = 5;
        let headings = MessageCount::HEADINGS.iter();
        let mut headings: Vec<_> = headings
            .map(|heading| heading.trim_start_matches('>'))
            .collect();
        headings.insert(ZONE_COLUMN, "zone");
        let rows = self.periods.iter().map(|period| {
            let mut cells = period.cells();
            cells.insert(ZONE_COLUMN, self.zone.clone());
            cells
        });
        SpreadsheetFormat::Csv.file(&headings, rows)
    }
}

impl Row for MessageCount {
    const HEADINGS: &'static [&'static str] = &[
        "period",
        ">accepted",
        ">failed",
        ">resent",
        "records",
        ">finally rejected",
    ];

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.period.clone()];
        cells.extend([self.accepted, self.failed, self.resent].map(|count| count.to_string()));
        cells.push(if self.complete { "complete" } else { "expired" }.to_owned());
        cells.push(self.finally_rejected.to_string());
        cells
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_has_the_hours_of_its_zone() -> anyhow::Result<()> {
        for (now, hours) in [
            ("2026-10-25T12:00[Europe/Berlin]", 25),
            ("2026-09-06T12:00[America/Santiago]", 23),
            ("2026-01-05T00:10[Asia/Kathmandu]", 24),
        ] {
            let mut query = CountQuery::default();
            let days = query.boundaries(&now.parse()?)?;
            query.by = CountBy::Hour;
            let starts = query.boundaries(&now.parse()?)?;
            assert_eq!(days[6..], [starts[0].clone(), starts[hours].clone()]);
            for wrong in ["2025-01-01", "2027-01-01", "5.1.2026"] {
                query.from = wrong.to_owned();
                assert!(query.boundaries(&now.parse()?).is_err(), "{wrong}");
            }
        }
        Ok(())
    }
}
