package ingest

import (
	"errors"
	"fmt"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/replication"
	"petiole/sync/frame"
)

// fullRetry is how many seconds an edge waits before it retries when the hub cannot store its
// messages. That grows to maxFullRetry while the hub stays full.
const fullRetry, maxFullRetry = 2, 30

// failure converts an engine error into the error that is sent to the edge.
func failure(name string, err error) *frame.Error {
	var fe *frame.Error
	if errors.As(err, &fe) {
		return fe
	}
	fe = &frame.Error{Code: frame.CodeInternal, Text: fmt.Sprintf("stream %q of the hub: %v", name, err)}
	var ae *api.Error
	switch {
	case errors.Is(err, api.ErrClusterNotAvail), errors.Is(err, replication.ErrNotLeader):
		return errMoved
	case errors.Is(err, command.ErrStaleIncarnation):
		fe.Code = frame.CodeStale
	case errors.Is(err, command.ErrOutOfOrder):
		fe.Code = frame.CodeOrder // this code makes the edge open the export again, which resolves the error
	case errors.Is(err, api.ErrStreamNotFound):
		fe.Code = frame.CodeOrder // this code makes the edge open the export again, which recreates the stream
		fe.Text = fmt.Sprintf("stream %q was removed at the hub; it is recreated and filled from the first message here", name)
	case errors.Is(err, command.ErrDiverged):
		fe.Code = frame.CodeDiverged
	case errors.Is(err, command.ErrMalformed):
		fe.Code = frame.CodeProtocol
	case errors.Is(err, stream.ErrFull):
		fe.Code = frame.CodeStorage
		fe.Text = fmt.Sprintf("stream %q of the hub is full: raise its limits, or remove messages from it", name)
	case errors.Is(err, api.ErrNotEnabledForAccount):
		fe.Code = frame.CodeTarget
		fe.Text = fmt.Sprintf("stream %q of the hub: its account has no JetStream; enable it for that account at the hub", name)
	case errors.Is(err, api.ErrAccountResourcesExceeded):
		fe.Code = frame.CodeStorage
		fe.RetryAfter = fullRetry
		fe.Text = fmt.Sprintf("stream %q of the hub accepts no messages, its account has reached its storage limit: raise the account's max_store (max_memory) there, or remove messages", name)
	case errors.Is(err, api.ErrMaximumStreamsLimit):
		fe.Code = frame.CodeTarget
		fe.Text = fmt.Sprintf("stream %q cannot be created at the hub, its account has reached its limit of streams: raise the account's max_streams there, or delete one", name)
	case errors.Is(err, api.ErrStreamMaxBytesRequired):
		fe.Code = frame.CodeTarget
		fe.Text = fmt.Sprintf("stream %q cannot be created at the hub, where its account requires max_bytes: create it there, with max_bytes and without subjects", name)
	case errors.Is(err, api.ErrInsufficientResources), errors.Is(err, replication.ErrNoRoom):
		fe.Code = frame.CodeStorage
		fe.RetryAfter = fullRetry
		fe.Text = fmt.Sprintf("the hub's store or its disk is full, stream %q accepts no messages: make room on the disk, raise max_file, or remove messages", name)
	case errors.Is(err, api.ErrStreamOfflineReason):
		fe.Code = frame.CodeStorage
		fe.RetryAfter = fullRetry
	case errors.Is(err, storage.ErrFailed):
		fe.Code = frame.CodeStorage
	case errors.Is(err, jetstream.ErrClosed):
		fe.Code = frame.CodeShutdown
	case errors.As(err, &ae):
		fe.Code = frame.CodeTarget
	}
	return fe
}
