// Deploys an app, watches the rollout and reads its logs, with grpc-go.
//
//	./generate.sh
//	go mod init example.com/hello && go mod tidy
//	eval "$(pybernetes env)"
//	go run .
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	apps "example.com/hello/kube/apps/v1"
	appsservices "example.com/hello/kube/apps/v1_services"
	core "example.com/hello/kube/core/v1"
	coreservices "example.com/hello/kube/core/v1_services"
	meta "example.com/hello/kube/meta/v1"
	rpc "example.com/hello/kube/rpc/v1"
)

const namespace, name = "default", "hello-go"

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connect() *grpc.ClientConn {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("PYBERNETES_GRPC_CA"))))
	config.Certificates = []tls.Certificate{
		must(tls.LoadX509KeyPair(os.Getenv("PYBERNETES_GRPC_CERT"), os.Getenv("PYBERNETES_GRPC_KEY"))),
	}
	secure := grpc.WithTransportCredentials(credentials.NewTLS(config))
	return must(grpc.Dial(os.Getenv("PYBERNETES_GRPC_ADDRESS"), secure))
}

func deployment() *apps.Deployment {
	labels := map[string]string{"app": name}
	return &apps.Deployment{
		Metadata: &meta.ObjectMeta{Namespace: namespace, Name: name},
		Spec: &apps.DeploymentSpec{
			Replicas: proto.Int32(2),
			Selector: &meta.LabelSelector{MatchLabels: labels},
			Template: &core.PodTemplateSpec{
				Metadata: &meta.ObjectMeta{Labels: labels},
				Spec: &core.PodSpec{
					TerminationGracePeriodSeconds: proto.Int64(1),
					Containers: []*core.Container{{
						Name:    "hello",
						Image:   "python:3.14-slim",
						Command: []string{"sh", "-c", "echo Hello from Go; exec sleep 3600"},
					}},
				},
			},
		},
	}
}

func main() {
	connection := connect()
	defer connection.Close()
	ctx := metadata.AppendToOutgoingContext(context.Background(), "field-manager", "example")
	deployments := appsservices.NewDeploymentsClient(connection)
	pods := coreservices.NewPodsClient(connection)

	applied := must(deployments.Apply(ctx, deployment()))

	events := must(deployments.Watch(ctx, &rpc.WatchRequest{Namespace: namespace, Name: name}))
	for {
		status := must(events.Recv()).GetObject().GetStatus()
		fmt.Printf("%d of 2 replicas are ready\n", status.GetReadyReplicas())
		isCurrent := status.GetObservedGeneration() >= applied.Metadata.Generation
		if isCurrent && status.GetUpdatedReplicas() == 2 && status.GetReadyReplicas() == 2 {
			break
		}
	}

	list := must(pods.List(ctx, &rpc.ListRequest{Namespace: namespace, LabelSelector: "app=" + name}))
	pod := list.Items[0].Metadata.Name
	logs := must(pods.Logs(ctx, &rpc.LogsRequest{Namespace: namespace, Name: pod, Follow: true}))
	fmt.Print(must(logs.Recv()).Text)

	must(deployments.Delete(ctx, &rpc.DeleteRequest{Namespace: namespace, Name: name}))
}
