package rig

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	original "github.com/distlock/distlock/proto/distlock"
	pb "github.com/distlock/distlock/proto/distlock/v1"
)

// Methods returns all methods of the native API and of the original protocol.
func Methods() (list []protoreflect.MethodDescriptor) {
	for _, file := range []protoreflect.FileDescriptor{pb.File_distlock_v1_distlock_proto, original.File_distlock_distlock_proto} {
		for i := range file.Services().Len() {
			for j, of := 0, file.Services().Get(i).Methods(); j < of.Len(); j++ {
				list = append(list, of.Get(j))
			}
		}
	}
	return list
}

func NewMessage(t *testing.T, d protoreflect.MessageDescriptor) protoreflect.Message {
	kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		t.Fatal(err)
	}
	return kind.New()
}
