package requests

import (
	"cmp"
	"encoding/json"
	"testing"

	"petiole/internal/jetstream/api"
)

func TestCopyConfig(t *testing.T) {
	parse := func(name, fields string) *api.StreamConfig {
		cfg := &api.StreamConfig{Name: name}
		if err := json.Unmarshal([]byte("{"+fields+"}"), cfg); err != nil {
			t.Fatal(err)
		}
		return cfg
	}
	others := map[string]*api.StreamConfig{
		"O":       parse("O", `"subjects":["o.>"],"max_msg_size":100,"allow_direct":true`),
		"BACK":    parse("BACK", `"mirror":{"name":"S"}`),
		"FAR":     parse("FAR", `"sources":[{"name":"BACK"},{"name":"O"}]`),
		"PEER":    parse("PEER", `"sources":[{"name":"S","filter_subject":"s.>"}]`),
		"RENAMES": parse("RENAMES", `"sources":[{"name":"S","subject_transforms":[{"src":"s.>","dest":"r.>"}]}]`),
		"ALSO":    parse("ALSO", `"mirror":{"name":"O"}`),
	}
	find := func(name string) *api.StreamConfig { return others[name] }
	const consumer = `"consumer":{"name":"C","deliver_subject":"d"}`
	for fields, want := range map[string]uint16{
		`"mirror":{"name":"ABSENT"}`:                                                    0,
		`"mirror":{"name":"O"},"first_seq":2`:                                           10143,
		`"mirror":{"name":"O"},"subjects":["s"]`:                                        10034,
		`"mirror":{"name":"O"},"sources":[{"name":"O"}]`:                                10031,
		`"mirror":{"name":"O"},"allow_atomic":true`:                                     10198,
		`"mirror":{"name":"O"},"subject_delete_marker_ttl":1000000000`:                  10052,
		`"mirror":{"name":"O"},"max_msg_size":99`:                                       10030,
		`"mirror":{"name":"a.b"}`:                                                       10142,
		`"mirror":{"name":"O","filter_subject":"a","subject_transforms":[{"src":"a"}]}`: 10150,
		`"mirror":{"name":"O","filter_subject":"a b"}`:                                  10049,
		`"mirror":{"name":"O","subject_transforms":[{"src":"a.*"},{"src":"*.b"}]}`:      10152,
		`"mirror":{"name":"O","subject_transforms":[{"src":"a.>","dest":"b"}]}`:         10154,
		`"mirror":{"name":"O","opt_start_seq":1,` + consumer + `}`:                      10213,
		`"mirror":{"name":"O","external":{"api":"$JS.API"}}`:                            10021,
		`"mirror":{"name":"O","external":{"api":"a","deliver":"*"}}`:                    10024,
		`"mirror":{"name":"O","external":{"api":"a.>"}}`:                                10052,
		`"sources":[null]`: 10141,
		`"sources":[{"name":"O"},{"name":"O","filter_subject":">"}]`:                  10140,
		`"sources":[{"name":"O"}],"max_msg_size":99`:                                  10046,
		`"sources":[{"name":"O","subject_transforms":[{"src":"a.*"},{"src":"*.b"}]}]`: 0,
		`"sources":[{"name":"O","subject_transforms":[{"src":"a.*"},{"src":"a.b"}]}]`: 10147,
		`"sources":[{"name":"O","consumer":{"name":"C"}}]`:                            10215,
		`"mirror":{"name":"S"}`:                                 10052,
		`"mirror":{"name":"S","external":{"api":"a"}}`:          0,
		`"sources":[{"name":"FAR"}]`:                            10052,
		`"sources":[{"name":"O"},{"name":"ALSO"}]`:              10052,
		`"sources":[{"name":"ALSO"},{"name":"O"}]`:              0,
		`"sources":[{"name":"PEER","filter_subject":"peer.>"}]`: 0,
		`"sources":[{"name":"PEER","filter_subject":"*.x"}]`:    10052,
		`"sources":[{"name":"RENAMES","filter_subject":"r.x"}]`: 10052,
		`"sources":[{"name":"RENAMES","filter_subject":"q.x"}]`: 0,
	} {
		cfg, refused := Normalize(parse("S", fields))
		if refused == nil {
			refused = CheckOrigins(cfg, find)
		}
		if got := cmp.Or(refused, &api.Error{}); got.ErrCode != want {
			t.Errorf("%s: %v, want %d", fields, refused, want)
		}
	}

	mirror, _ := Normalize(parse("S", `"mirror":{"name":"O"}`))
	if refused := CheckPedantic(mirror, find); !api.ErrPedantic.Is(refused) {
		t.Errorf("pedantic mode: %v", refused)
	}
	if refused := CheckOrigins(mirror, find); refused != nil || !mirror.MirrorDirect || mirror.Duplicates != 0 || mirror.Subjects != nil {
		t.Errorf("%+v, %v", mirror, refused)
	}
	plain, _ := Normalize(parse("S", ""))
	filtered, _ := Normalize(parse("S", `"mirror":{"name":"O","filter_subject":"a"}`))
	if CheckUpdate(mirror, plain) != nil || CheckUpdate(mirror, mirror) != nil ||
		CheckUpdate(plain, mirror) != api.ErrStreamMirrorNotUpdatable || CheckUpdate(mirror, filtered) != api.ErrStreamMirrorNotUpdatable {
		t.Error("an update may keep or remove a mirror, and nothing else")
	}
}

// The result of StreamSource.Key must never change, because existing stores have saved under it how
// far each source is copied.
func TestSourceKeyIsPermanent(t *testing.T) {
	src := api.StreamSource{Name: "O", External: &api.ExternalStream{APIPrefix: "$JS.hub.API"}, FilterSubject: "a.>"}
	if name, _, _ := src.Identity(); name != "O:bTMUkJQk" || src.Key() != "b0e01e333206b828fac390649d0af3d5" {
		t.Fatalf("%s has the key %s", name, src.Key())
	}
}
