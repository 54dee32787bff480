"""The store's request errors. `servicers/errors.py` maps each to its gRPC status code.

The messages match etcd's exactly, because clients compare them.
"""


class StoreError(Exception):
    """Base class of errors that reject a request without changing the state."""

    text = ""

    def __init__(self) -> None:
        super().__init__(self.text)


class EmptyKey(StoreError):
    """A key must have at least one byte."""

    text = "etcdserver: key is not provided"


class KeyNotFound(StoreError):
    """A put with ignore_value or ignore_lease targets a key that does not exist."""

    text = "etcdserver: key not found"


class ValueProvided(StoreError):
    """A put sets both a value and ignore_value."""

    text = "etcdserver: value is provided"


class LeaseProvided(StoreError):
    """A put sets both a lease and ignore_lease."""

    text = "etcdserver: lease is provided"


class TooManyOperations(StoreError):
    """A transaction exceeds the operation limit."""

    text = "etcdserver: too many operations in txn request"


class DuplicateKey(StoreError):
    """A transaction writes one key twice."""

    text = "etcdserver: duplicate key given in txn request"


class InvalidSortOption(StoreError):
    """Unknown sort order or sort target."""

    text = "etcdserver: invalid sort option"


class InvalidCompare(StoreError):
    """Unknown comparison operator or target; etcd does not define an error for this."""

    text = "etcdserver: invalid comparison in txn request"


class Compacted(StoreError):
    """The requested revision has been compacted."""

    text = "etcdserver: mvcc: required revision has been compacted"


class FutureRevision(StoreError):
    """The requested revision is newer than the current one."""

    text = "etcdserver: mvcc: required revision is a future revision"


class LeaseNotFound(StoreError):
    """No such lease; perhaps it has expired."""

    text = "etcdserver: requested lease not found"


class LeaseExists(StoreError):
    """A lease with this ID already exists."""

    text = "etcdserver: lease already exists"


class LeaseTtlTooLarge(StoreError):
    """The requested TTL exceeds the maximum."""

    text = "etcdserver: too large lease TTL"


class RequestTooLarge(StoreError):
    """The request exceeds the size limit."""

    text = "etcdserver: request is too large"


class TooManyRequests(StoreError):
    """The proposal queue is full."""

    text = "etcdserver: too many requests"


class NoSpace(StoreError):
    """The quota is exhausted: only writes that free space succeed until the alarm is disarmed."""

    text = "etcdserver: mvcc: database space exceeded"


class DiskFull(StoreError):
    """The member's disk is full; writes resume automatically when space is freed."""

    text = "etcdserver: no space left on device: writes are refused until the disk has space"


class CorruptCluster(StoreError):
    """Members hold different data: writes are rejected until an operator intervenes."""

    text = "etcdserver: corrupt cluster"


class SessionExpired(StoreError):
    """The lease expired while its owner waited for a lock."""

    text = "mutex: session is expired"


class NotElected(StoreError):
    """The caller of Proclaim is not the election's leader."""

    text = "election: not leader"


class NoElectionLeader(StoreError):
    """An election has no leader now."""

    text = "election: no leader"


class MissingLeaderKey(StoreError):
    """The request has no leader key."""

    text = '"leader" field must be provided'


class RootUserNotExist(StoreError):
    """Authentication cannot be enabled without a root user."""

    text = "etcdserver: root user does not exist"


class RootRoleNotExist(StoreError):
    """Authentication cannot be enabled while the root user lacks the root role."""

    text = "etcdserver: root user does not have root role"


class UserAlreadyExists(StoreError):
    """A user with this name already exists."""

    text = "etcdserver: user name already exists"


class UserEmpty(StoreError):
    """The request is unauthenticated, or its user name is empty."""

    text = "etcdserver: user name is empty"


class UserNotFound(StoreError):
    """No such user."""

    text = "etcdserver: user name not found"


class RoleAlreadyExists(StoreError):
    """A role with this name already exists."""

    text = "etcdserver: role name already exists"


class RoleNotFound(StoreError):
    """No such role."""

    text = "etcdserver: role name not found"


class RoleEmpty(StoreError):
    """A role must have a name."""

    text = "etcdserver: role name is empty"


class AuthFailed(StoreError):
    """Wrong name or password."""

    text = "etcdserver: authentication failed, invalid user ID or password"


class NoPasswordUser(StoreError):
    """The user can authenticate only with a client certificate."""

    text = "auth: authentication failed, password was given for no password user"


class PermissionNotGiven(StoreError):
    """The request has no permission field."""

    text = "etcdserver: permission not given"


class PermissionDenied(StoreError):
    """The caller lacks the required permission."""

    text = "etcdserver: permission denied"


class RoleNotGranted(StoreError):
    """The user does not have this role."""

    text = "etcdserver: role is not granted to the user"


class PermissionNotGranted(StoreError):
    """The role does not have this permission."""

    text = "etcdserver: permission is not granted to the role"


class AuthNotEnabled(StoreError):
    """The request requires authentication to be enabled."""

    text = "etcdserver: authentication is not enabled"


class InvalidAuthToken(StoreError):
    """The token is unknown or has expired; the client must authenticate again."""

    text = "etcdserver: invalid auth token"


class InvalidAuthMgmt(StoreError):
    """The change would remove root's admin access, or a permission's key range is empty."""

    text = "etcdserver: invalid auth management"


class AuthOldRevision(StoreError):
    """Users or roles changed after the request was authorized."""

    text = "etcdserver: revision of auth store is old"


class NoLeader(StoreError):
    """The cluster has no leader; the request had no effect."""

    text = "etcdserver: no leader"


class TimedOut(StoreError):
    """The request timed out; the write may have been applied, or may still be."""

    text = "etcdserver: request timed out"


class MemberNotFound(StoreError):
    """No such member."""

    text = "etcdserver: member not found"


class MemberExists(StoreError):
    """A current or removed member has this ID."""

    text = "etcdserver: member ID already exist"


class PeerUrlExists(StoreError):
    """Another member uses this peer URL."""

    text = "etcdserver: Peer URLs already exists"


class InvalidMemberUrls(StoreError):
    """The member's URLs are missing or malformed."""

    text = "etcdserver: given member URLs are invalid"


class NotEnoughStarted(StoreError):
    """After this change, the started members would not form a quorum."""

    text = "etcdserver: re-configuration failed due to not enough started members"


class UnhealthyCluster(StoreError):
    """After this change, the reachable members would not form a quorum."""

    text = "etcdserver: unhealthy cluster"


class TooManyLearners(StoreError):
    """The cluster already has the maximum number of learners."""

    text = "etcdserver: too many learner members in cluster"


class MemberNotLearner(StoreError):
    """The member to promote is already a voter."""

    text = "etcdserver: can only promote a learner member"


class LearnerNotReady(StoreError):
    """The learner is too far behind the leader."""

    text = "etcdserver: can only promote a learner member which is in sync with leader"


class NotForLearners(StoreError):
    """A learner serves only serializable reads."""

    text = "etcdserver: rpc not supported for learner"


class NotLeader(StoreError):
    """Only the leader can serve this request."""

    text = "etcdserver: not leader"


class BadTransferee(StoreError):
    """Leadership cannot be transferred to this member."""

    text = "etcdserver: bad leader transferee"


class TransferTimedOut(StoreError):
    """The transferee did not become leader in time; it still may."""

    text = "etcdserver: request timed out, leader transfer took too long"
