"""The file names of batchkv's programs."""

SERVER_BINARY = "batchkv-server"
CLIENT_BINARY = "batchkv-client"
ADMIN_BINARY = "batchkv-admin"
