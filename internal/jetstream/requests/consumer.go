package requests

import (
	"strings"

	"petiole/internal/jetstream/api"
)

// CreateConsumer parses the body of CONSUMER.CREATE.<stream>[.<consumer>[.<filter>]]. args are the
// subject tokens after the operation name.
func CreateConsumer(args []string, body []byte) (*api.CreateConsumerRequest, error) {
	req, err := consumerBody(args[0], body)
	if err != nil {
		return nil, err
	}
	cfg := &req.Config
	if len(args) == 1 {
		if cfg.Durable != "" {
			return nil, api.ErrConsumerEphemeralWithDurableName
		}
		return req, nil
	}
	name := args[1]
	if strings.ContainsAny(name, `\/`) {
		return nil, api.ErrConsumerNameContainsPathSeparators
	}
	if cfg.Durable != "" && cfg.Durable != name {
		return nil, api.ErrConsumerDurableNameNotMatchSubject
	}
	cfg.Name = name
	if len(args) > 2 {
		if len(cfg.FilterSubjects) > 0 {
			return nil, api.ErrConsumerMultipleFiltersNotAllowed
		}
		if cfg.FilterSubject != strings.Join(args[2:], ".") {
			return nil, api.ErrConsumerCreateFilterSubjectMismatch
		}
	}
	return req, nil
}

// CreateDurable reads the body of CONSUMER.DURABLE.CREATE.<stream>.<consumer>.
func CreateDurable(args []string, body []byte) (*api.CreateConsumerRequest, error) {
	req, err := consumerBody(args[0], body)
	if err != nil {
		return nil, err
	}
	name, cfg := args[1], &req.Config
	switch {
	case strings.ContainsAny(name, `\/`):
		return nil, api.ErrConsumerNameContainsPathSeparators
	case cfg.Durable == "":
		return nil, api.ErrConsumerDurableNameNotSet
	case cfg.Durable != name:
		return nil, api.ErrConsumerDurableNameNotMatchSubject
	}
	cfg.Name = name
	return req, nil
}

func consumerBody(stream string, body []byte) (*api.CreateConsumerRequest, error) {
	var req api.CreateConsumerRequest
	if err := DecodeRequired(body, &req); err != nil {
		return nil, err
	}
	if req.Stream != stream {
		return nil, api.ErrStreamMismatch
	}
	return &req, nil
}

// ConsumerName returns the consumer name in a configuration, or "" if the server has to generate
// one.
func ConsumerName(cfg *api.ConsumerConfig) (string, error) {
	if cfg.Durable != "" && cfg.Name != "" && cfg.Durable != cfg.Name {
		return "", api.ErrConsumerCreateDurableAndNameMismatch
	}
	name := cfg.Name
	if name == "" {
		name = cfg.Durable
	}
	switch {
	case name == "":
		return "", nil
	case len(name) > api.MaxNameLen:
		return "", api.ErrConsumerNameTooLong.With("max", api.MaxNameLen)
	case !ValidName(name) && cfg.Name == "":
		return "", Invalid("consumer durable name can not contain '.', '*', '>', '\\', '/'")
	case !ValidName(name):
		return "", Invalid("consumer name can not contain '.', '*', '>', '\\', '/'")
	}
	return name, nil
}
