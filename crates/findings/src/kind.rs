//! The kinds of problems.

/// The kind of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    /// An ailment or an impairment, by the name that a member of any release reports.
    OfMember(&'a str),
    /// The responding member sees no working quorum.
    NoQuorum,
    /// The test entry is not committed in time.
    NoCommit,
    /// Two running members do not reach each other.
    CutOff,
    /// A member has not supplied all of its state.
    Unchecked,
    /// An endpoint of the command does not respond, and belongs to no member.
    DeadEndpoint,
    /// An alarm is active.
    Alarm,
    /// The live keys nearly fill a quota, or the store exceeds one.
    Quota,
    /// The history that the retention asks for does not fit.
    RetentionDoesNotFit,
    /// A disk is nearly full.
    DiskLow,
    /// A member refuses a team because of its history or leases.
    TeamRefused,
    /// The backup fails at a member.
    BackupFailing,
    /// The backup cannot restore new writes yet.
    BackupStarting,
    /// The backup lags.
    BackupBehind,
    /// Only some members have a backup.
    BackupOff,
    /// A standby, or a cluster that one has replaced, needs an operator.
    Following,
    /// A listed standby does not report.
    StandbySilent,
    /// A standby would refuse the clients of its source.
    StandbyRefusesClients,
    /// A member's certificate is due for renewal.
    Certificate,
    /// A client's certificate is due for renewal.
    ClientCertificate,
    /// A replaced or removed member has a certificate that is not revoked.
    UnrevokedMember,
    /// Members differ in a setting that must be equal.
    SettingDiffers,
    /// A member has a root password, but authentication is off.
    PasswordIgnored,
}

impl<'a> Kind<'a> {
    /// Returns the word in responses and in JSON. Programs match it, so it never changes.
    pub fn name(self) -> &'a str {
        match self {
            Kind::OfMember(name) => name,
            Kind::NoQuorum => "no_quorum",
            Kind::NoCommit => "no_commit",
            Kind::CutOff => "cut_off",
            Kind::Unchecked => "unchecked",
            Kind::DeadEndpoint => "dead_endpoint",
            Kind::Alarm => "alarm",
            Kind::Quota => "quota",
            Kind::RetentionDoesNotFit => "retention_does_not_fit",
            Kind::DiskLow => "disk_low",
            Kind::TeamRefused => "team_refused",
            Kind::BackupFailing => "backup_failing",
            Kind::BackupStarting => "backup_starting",
            Kind::BackupBehind => "backup_behind",
            Kind::BackupOff => "backup_off",
            Kind::Following => "following",
            Kind::StandbySilent => "standby_silent",
            Kind::StandbyRefusesClients => "standby_refuses_clients",
            Kind::Certificate => "certificate",
            Kind::ClientCertificate => "client_certificate",
            Kind::UnrevokedMember => "unrevoked_member",
            Kind::SettingDiffers => "setting_differs",
            Kind::PasswordIgnored => "password_ignored",
        }
    }
}
