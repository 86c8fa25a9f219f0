# It has no permissions. Its annotations can give the backup a cloud identity.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "rusd.metadata" (dict "top" . "name" (include "rusd.name" .) "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
