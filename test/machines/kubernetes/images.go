//go:build linux

package main

import (
	"context"
	_ "embed"
	"path/filepath"

	"petiole/test/machines/steps"
)

//go:embed images.sh
var imagesScript string

// buildImages writes the images that both sources' charts ask for to dir/images.
func buildImages(dir string) step {
	packages := filepath.Join(dir, "packages")
	build := func(s source) step {
		return func(ctx context.Context) error {
			sh := newShell(dir).with("SOURCE", string(s))
			version, err := sh.output(ctx, `awk -F '"' '/^appVersion/ {printf $2}' $SOURCE/packaging/helm/Chart.yaml`)
			if err != nil {
				return err
			}
			return steps.Do(ctx, steps.Pack(s.in(dir), version, packages), sh.with("VERSION", version).run(imagesScript))
		}
	}
	pause := steps.Go(current.in(dir), "build", "-o", packages+"/", "./test/machines/kubernetes/testdata/pause")
	return steps.All(pause, build(current), build(former))
}
