package requests

import (
	"maps"
	"slices"
	"strings"

	"petiole/internal/jetstream/api"
)

var errMQTTName = Invalid("the server keeps this stream for MQTT: set its limits in the mqtt block of the configuration")

// CreateStream reads the body of STREAM.CREATE.<name>. The result is not normalized.
func CreateStream(name string, body []byte, find Lookup) (*api.StreamConfig, error) {
	var req api.StreamConfigRequest
	if err := DecodeRequired(body, &req); err != nil {
		return nil, err
	}
	cfg := &req.StreamConfig
	if cfg.Name != name {
		return nil, api.ErrStreamMismatch
	}
	if api.IsMQTTName(name) {
		return nil, errMQTTName
	}
	if cfg.MirrorDirect && cfg.Mirror == nil {
		return nil, Invalid("stream has no mirror but does have mirror direct")
	}
	if cfg.IsCapture() && find(name) == nil { // a copy of a capture stream's configuration makes an ordinary stream
		cfg.DropCaptureMetadata()
	}
	delete(cfg.Metadata, api.MetaDerived)
	if find(name) == nil {
		cfg.ImportToMirror()
	}
	if req.Pedantic {
		if refused := CheckPedantic(cfg, find); refused != nil {
			return nil, refused
		}
	}
	return cfg, nil
}

// CheckCreate rejects a configuration that is valid only in an update.
func CheckCreate(cfg *api.StreamConfig) error {
	if cfg.Sealed {
		return Invalid("stream configuration for create can not be sealed")
	}
	return nil
}

// UpdateStream reads the body of STREAM.UPDATE.<name>.
func UpdateStream(name string, body []byte) (*api.StreamConfigRequest, error) {
	var req api.StreamConfigRequest
	if err := Decode(body, &req); err != nil {
		return nil, err
	}
	if refused := CheckStreamName(req.Name); refused != nil {
		return nil, refused
	}
	if req.Name != name {
		return nil, api.ErrStreamMismatch
	}
	if api.IsMQTTName(name) {
		return nil, errMQTTName
	}
	return &req, nil
}

// KeepMetadata returns a client's update with the server's own metadata that it omits, because those
// keys decide how the stream works. A client cannot set or change those of a capture stream. An exported
// bucket keeps its settings too. old may be nil. Call it before [Normalize].
func KeepMetadata(old, update *api.StreamConfig) *api.StreamConfig {
	if old == nil {
		return update
	}
	cfg := *update
	cfg.Metadata = map[string]string{}
	maps.Copy(cfg.Metadata, update.Metadata)
	cfg.DropCaptureMetadata()
	delete(cfg.Metadata, api.MetaDerived)
	for key, value := range old.Metadata {
		if _, given := cfg.Metadata[key]; !given && strings.HasPrefix(key, "petiole.") {
			cfg.Metadata[key] = value
		}
	}
	if len(cfg.Metadata) == 0 {
		cfg.Metadata = nil
	}
	cfg.Sources = slices.Clone(cfg.Sources)
	for i, src := range cfg.Sources {
		cfg.Sources[i] = keepLocal(old.Sources, src)
	}
	if rebuildsExportedBucket(old, &cfg) {
		cfg.Subjects, cfg.DenyDelete, cfg.AllowMsgTTL = nil, false, cfg.AllowMsgTTL || old.AllowMsgTTL
	}
	return &cfg
}

// keepLocal returns src in the form that it has in old, if the two differ only by an empty `external`, which
// some clients add. The source would otherwise count as a new one, and copy everything again.
func keepLocal(old []*api.StreamSource, src *api.StreamSource) *api.StreamSource {
	local := func(s *api.StreamSource) bool {
		return s != nil && (s.External == nil || *s.External == api.ExternalStream{})
	}
	if !local(src) || slices.ContainsFunc(old, func(was *api.StreamSource) bool { return was.Key() == src.Key() }) {
		return src
	}
	for _, was := range old {
		same := *src
		same.External = was.External
		if local(was) && same.Key() == was.Key() {
			return &same
		}
	}
	return src
}

// rebuildsExportedBucket reports whether a key-value client updates a bucket that only edges fill. Such
// a client builds the whole configuration as for an ordinary bucket, which would let the hub's clients
// overwrite the edges' keys. It always adds deny_delete, unlike an edit of the stream's subjects.
func rebuildsExportedBucket(old, cfg *api.StreamConfig) bool {
	exported := cfg.Metadata[api.MetaIngest] == "true" && old.Bucket() != "" && len(old.Subjects) == 0
	return exported && cfg.DenyDelete && !old.DenyDelete && slices.Equal(cfg.Subjects, []string{old.Bucket() + ">"})
}
