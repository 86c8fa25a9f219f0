# It has no permissions. Its annotations can give the backup a cloud identity.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "rusd.metadata" (list . (include "rusd.name" .)) | nindent 2 }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
