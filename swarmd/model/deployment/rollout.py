"""The settings with which `swarmd up` keeps a bad deployment from taking a site down."""

from enum import StrEnum

from swarmd.model.setting_types import DURATION, YES_NO, Setting, one_of

ANSWER_CHECK = "swarmd.answer-check"
AUTO_ROLLBACK = "swarmd.auto-rollback"
HEALTH_WAIT = "swarmd.health-wait"
PORT_WAIT = "swarmd.port-wait"
PULL_POLICY = "swarmd.pull-policy"
SAVE_BEFORE_RELEASE = "swarmd.save-before-release"
#: The progress of a service whose update has made no task yet.
PREPARING = "preparing the update"


class PullPolicy(StrEnum):
    """When a node asks the registry for a tag."""

    ALWAYS = "always"
    MISSING = "missing"
    NEVER = "never"


class CheckMode(StrEnum):
    """What happens if a new version fails far more requests than the last good one."""

    #: the update takes its failure action
    ENFORCE = "enforce"
    #: a problem is reported, and the version does not count as good
    REPORT = "report"
    OFF = "off"


_ROWS = (
    Setting(
        ANSWER_CHECK,
        one_of(*CheckMode),
        'If a new version fails far more requests: "report" it, "enforce" the failure action, or "off"',
        default=CheckMode.REPORT.value,
    ),
    Setting(
        AUTO_ROLLBACK,
        YES_NO,
        "A failure of this service takes a deployment of `swarmd up` back",
        has_flag=False,
    ),
    Setting(
        HEALTH_WAIT,
        DURATION,
        'A deployment fails if a new task\'s check keeps the service down for this long ("1m")',
        has_flag=False,
    ),
    Setting(
        PORT_WAIT,
        DURATION,
        'Without a check, wait this long for a new task\'s routed or published TCP port ("1m")',
    ),
    Setting(
        PULL_POLICY,
        one_of(*PullPolicy),
        'When a node asks the registry for the image ("always", "missing", "never")',
        default=PullPolicy.ALWAYS.value,
    ),
    Setting(
        SAVE_BEFORE_RELEASE,
        YES_NO,
        "Save the stack's data before an image changes; the default of apps and protected projects",
        has_flag=False,
    ),
)
#: Rows of `settings.SETTINGS`.
SETTINGS = {setting.label: setting for setting in _ROWS}
