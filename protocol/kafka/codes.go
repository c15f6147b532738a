package kafka

// Kafka's error codes.
const (
	codeUnknownServerError                 int16 = -1
	codeNone                               int16 = 0
	codeOffsetOutOfRange                   int16 = 1
	codeCorruptMessage                     int16 = 2
	codeUnknownTopicOrPartition            int16 = 3
	codeLeaderNotAvailable                 int16 = 5
	codeNotLeaderOrFollower                int16 = 6
	codeRequestTimedOut                    int16 = 7
	codeMessageTooLarge                    int16 = 10
	codeOffsetMetadataTooLarge             int16 = 12
	codeCoordinatorLoadInProgress          int16 = 14
	codeCoordinatorNotAvailable            int16 = 15
	codeNotCoordinator                     int16 = 16
	codeInvalidTopicException              int16 = 17
	codeNotEnoughReplicas                  int16 = 19
	codeInvalidRequiredAcks                int16 = 21
	codeIllegalGeneration                  int16 = 22
	codeInconsistentGroupProtocol          int16 = 23
	codeInvalidGroupID                     int16 = 24
	codeUnknownMemberID                    int16 = 25
	codeInvalidSessionTimeout              int16 = 26
	codeRebalanceInProgress                int16 = 27
	codeInvalidCommitOffsetSize            int16 = 28
	codeTopicAuthorizationFailed           int16 = 29
	codeGroupAuthorizationFailed           int16 = 30
	codeClusterAuthorizationFailed         int16 = 31
	codeInvalidTimestamp                   int16 = 32
	codeUnsupportedSASLMechanism           int16 = 33
	codeIllegalSASLState                   int16 = 34
	codeUnsupportedVersion                 int16 = 35
	codeTopicAlreadyExists                 int16 = 36
	codeInvalidPartitions                  int16 = 37
	codeInvalidReplicationFactor           int16 = 38
	codeInvalidReplicaAssignment           int16 = 39
	codeInvalidConfig                      int16 = 40
	codeNotController                      int16 = 41
	codeInvalidRequest                     int16 = 42
	codeUnsupportedForMessageFormat        int16 = 43
	codePolicyViolation                    int16 = 44
	codeOutOfOrderSequenceNumber           int16 = 45
	codeInvalidProducerEpoch               int16 = 47
	codeInvalidTxnState                    int16 = 48
	codeInvalidProducerIDMapping           int16 = 49
	codeInvalidTransactionTimeout          int16 = 50
	codeConcurrentTransactions             int16 = 51
	codeTransactionalIDAuthorizationFailed int16 = 53
	codeSecurityDisabled                   int16 = 54
	codeOperationNotAttempted              int16 = 55
	codeKafkaStorageError                  int16 = 56
	codeSASLAuthenticationFailed           int16 = 58
	codeNonEmptyGroup                      int16 = 68
	codeGroupIDNotFound                    int16 = 69
	codeFetchSessionIDNotFound             int16 = 70
	codeUnsupportedCompressionType         int16 = 76
	codeMemberIDRequired                   int16 = 79
	codeGroupMaxSizeReached                int16 = 81
	codeFencedInstanceID                   int16 = 82
	codeEligibleLeadersNotAvailable        int16 = 83
	codeElectionNotNeeded                  int16 = 84
	codeGroupSubscribedToTopic             int16 = 86
	codeInvalidRecord                      int16 = 87
	codeUnstableOffsetCommit               int16 = 88
	codeProducerFenced                     int16 = 90
	codeUnknownTopicID                     int16 = 100
	codeTransactionalIDNotFound            int16 = 105
	codeMismatchedEndpointType             int16 = 114
)

// codeNames holds Kafka's names of the error codes, for metrics and logs.
var codeNames = map[int16]string{
	codeUnknownServerError:                 "UNKNOWN_SERVER_ERROR",
	codeNone:                               "NONE",
	codeOffsetOutOfRange:                   "OFFSET_OUT_OF_RANGE",
	codeCorruptMessage:                     "CORRUPT_MESSAGE",
	codeUnknownTopicOrPartition:            "UNKNOWN_TOPIC_OR_PARTITION",
	codeLeaderNotAvailable:                 "LEADER_NOT_AVAILABLE",
	codeNotLeaderOrFollower:                "NOT_LEADER_OR_FOLLOWER",
	codeRequestTimedOut:                    "REQUEST_TIMED_OUT",
	codeMessageTooLarge:                    "MESSAGE_TOO_LARGE",
	codeOffsetMetadataTooLarge:             "OFFSET_METADATA_TOO_LARGE",
	codeCoordinatorLoadInProgress:          "COORDINATOR_LOAD_IN_PROGRESS",
	codeCoordinatorNotAvailable:            "COORDINATOR_NOT_AVAILABLE",
	codeNotCoordinator:                     "NOT_COORDINATOR",
	codeInvalidTopicException:              "INVALID_TOPIC_EXCEPTION",
	codeNotEnoughReplicas:                  "NOT_ENOUGH_REPLICAS",
	codeInvalidRequiredAcks:                "INVALID_REQUIRED_ACKS",
	codeIllegalGeneration:                  "ILLEGAL_GENERATION",
	codeInconsistentGroupProtocol:          "INCONSISTENT_GROUP_PROTOCOL",
	codeInvalidGroupID:                     "INVALID_GROUP_ID",
	codeUnknownMemberID:                    "UNKNOWN_MEMBER_ID",
	codeInvalidSessionTimeout:              "INVALID_SESSION_TIMEOUT",
	codeRebalanceInProgress:                "REBALANCE_IN_PROGRESS",
	codeInvalidCommitOffsetSize:            "INVALID_COMMIT_OFFSET_SIZE",
	codeTopicAuthorizationFailed:           "TOPIC_AUTHORIZATION_FAILED",
	codeGroupAuthorizationFailed:           "GROUP_AUTHORIZATION_FAILED",
	codeClusterAuthorizationFailed:         "CLUSTER_AUTHORIZATION_FAILED",
	codeInvalidTimestamp:                   "INVALID_TIMESTAMP",
	codeUnsupportedSASLMechanism:           "UNSUPPORTED_SASL_MECHANISM",
	codeIllegalSASLState:                   "ILLEGAL_SASL_STATE",
	codeUnsupportedVersion:                 "UNSUPPORTED_VERSION",
	codeTopicAlreadyExists:                 "TOPIC_ALREADY_EXISTS",
	codeInvalidPartitions:                  "INVALID_PARTITIONS",
	codeInvalidReplicationFactor:           "INVALID_REPLICATION_FACTOR",
	codeInvalidReplicaAssignment:           "INVALID_REPLICA_ASSIGNMENT",
	codeInvalidConfig:                      "INVALID_CONFIG",
	codeNotController:                      "NOT_CONTROLLER",
	codeInvalidRequest:                     "INVALID_REQUEST",
	codeUnsupportedForMessageFormat:        "UNSUPPORTED_FOR_MESSAGE_FORMAT",
	codePolicyViolation:                    "POLICY_VIOLATION",
	codeOutOfOrderSequenceNumber:           "OUT_OF_ORDER_SEQUENCE_NUMBER",
	codeInvalidProducerEpoch:               "INVALID_PRODUCER_EPOCH",
	codeInvalidTxnState:                    "INVALID_TXN_STATE",
	codeInvalidProducerIDMapping:           "INVALID_PRODUCER_ID_MAPPING",
	codeInvalidTransactionTimeout:          "INVALID_TRANSACTION_TIMEOUT",
	codeConcurrentTransactions:             "CONCURRENT_TRANSACTIONS",
	codeTransactionalIDAuthorizationFailed: "TRANSACTIONAL_ID_AUTHORIZATION_FAILED",
	codeSecurityDisabled:                   "SECURITY_DISABLED",
	codeOperationNotAttempted:              "OPERATION_NOT_ATTEMPTED",
	codeKafkaStorageError:                  "KAFKA_STORAGE_ERROR",
	codeSASLAuthenticationFailed:           "SASL_AUTHENTICATION_FAILED",
	codeNonEmptyGroup:                      "NON_EMPTY_GROUP",
	codeGroupIDNotFound:                    "GROUP_ID_NOT_FOUND",
	codeFetchSessionIDNotFound:             "FETCH_SESSION_ID_NOT_FOUND",
	codeUnsupportedCompressionType:         "UNSUPPORTED_COMPRESSION_TYPE",
	codeMemberIDRequired:                   "MEMBER_ID_REQUIRED",
	codeGroupMaxSizeReached:                "GROUP_MAX_SIZE_REACHED",
	codeFencedInstanceID:                   "FENCED_INSTANCE_ID",
	codeEligibleLeadersNotAvailable:        "ELIGIBLE_LEADERS_NOT_AVAILABLE",
	codeElectionNotNeeded:                  "ELECTION_NOT_NEEDED",
	codeGroupSubscribedToTopic:             "GROUP_SUBSCRIBED_TO_TOPIC",
	codeInvalidRecord:                      "INVALID_RECORD",
	codeUnstableOffsetCommit:               "UNSTABLE_OFFSET_COMMIT",
	codeProducerFenced:                     "PRODUCER_FENCED",
	codeUnknownTopicID:                     "UNKNOWN_TOPIC_ID",
	codeTransactionalIDNotFound:            "TRANSACTIONAL_ID_NOT_FOUND",
	codeMismatchedEndpointType:             "MISMATCHED_ENDPOINT_TYPE",
}
