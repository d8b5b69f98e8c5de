# Builds the images of $SOURCE, whose archive is in packages/, into images/. It uses no registry and
# runs no container.
buildah() { unshare --net --mount buildah --root "$PWD/buildah/root" --runroot "$PWD/buildah/run" --storage-driver vfs "$@"; }

# build IMAGE ARGUMENTS: the Containerfile is the standard input.
build() { buildah build --pull-never --format docker --file - --tag "$@"; }

# save IMAGE FILE
save() {
	rm -f "$2"
	buildah push "$1" "docker-archive:$2:$1"
}

mkdir -p images
printf 'FROM scratch\nCOPY pause /\nCMD ["/pause"]\n' | build localhost/pause:1 packages
save localhost/pause:1 images/pause.tar

# In place of Go's image comes one that has the results of the Containerfile's only RUN.
mkdir -p golang/{programs,store}
tar -xzf "packages/petiole-$VERSION-linux-amd64.tar.gz" --strip-components=1 -C golang/programs
install -D -m 644 {,golang}/etc/ssl/certs/ca-certificates.crt
printf 'FROM scratch\nCOPY . /\n' | build localhost/golang:1 golang

mkdir context
cp -r "$SOURCE/packaging" context
for role in hub edge; do
	image=localhost/petiole-$role:$VERSION
	sed '/^RUN /,/^$/d' context/packaging/Containerfile | build "$image" --build-arg GO_IMAGE=localhost/golang:1 --target $role context
	buildah inspect --format '{{.Docker.Config.Healthcheck.Test}}' "$image" | grep "petiole-$role status"
	save "$image" "images/$role-$VERSION.tar"
done
rm -r buildah golang context
