//! Texts of Compose projects.

texts! {
    add_file: "Add file", "파일 추가", "添加文件", "ファイルを追加";
    cause_browser: "Edited in the browser", "브라우저에서 편집됨", "在浏览器中编辑", "ブラウザーで編集";
    cause_files: "Deployed from files", "파일에서 배포됨", "从文件部署", "ファイルからデプロイ";
    cause_rollback: "Rollback", "롤백", "回滚", "ロールバック";
    cause_update: "Image update", "이미지 업데이트", "镜像更新", "イメージの更新";
    confirm_forget: "The stored files, revisions and secrets of the project are deleted. Its volumes are kept.", "프로젝트의 저장된 파일, 리비전, 시크릿이 삭제됩니다. 볼륨은 유지됩니다.", "将删除项目已存储的文件、修订版本和密钥。卷会保留。", "プロジェクトの保存済みファイル、リビジョン、シークレットを削除します。ボリュームは保持されます。";
    confirm_revision: "The services return to the files, variables and images of this revision. Services that were added since are removed.", "서비스가 이 리비전의 파일, 변수, 이미지로 돌아갑니다. 이후에 추가된 서비스는 제거됩니다.", "服务将恢复为此修订版本的文件、变量和镜像。之后添加的服务将被移除。", "サービスをこのリビジョンのファイル、変数、イメージに戻します。その後に追加されたサービスは削除されます。";
    confirm_revision_data: "The data in volumes stays as it is. An older image may not work with data that a newer one has migrated.", "볼륨의 데이터는 그대로 유지됩니다. 새 이미지가 마이그레이션한 데이터는 이전 이미지에서 동작하지 않을 수 있습니다.", "卷中的数据保持不变。旧镜像可能无法使用已被新镜像迁移的数据。", "ボリュームのデータはそのままです。新しいイメージが移行したデータは、古いイメージでは動作しない場合があります。";
    confirm_stop_project: "All services stop. Their volumes are kept.", "모든 서비스가 중지됩니다. 볼륨은 유지됩니다.", "所有服务都将停止。卷会保留。", "すべてのサービスを停止します。ボリュームは保持されます。";
    confirm_update_project: "Each service whose tag has a newer image restarts. If one fails, the services without writable volumes are rolled back.", "태그에 새 이미지가 있는 서비스가 재시작됩니다. 실패하면 쓰기 가능한 볼륨이 없는 서비스는 롤백됩니다.", "标签有新镜像的服务将重启。如果失败，没有可写卷的服务将回滚。", "タグに新しいイメージがあるサービスを再起動します。失敗した場合、書き込み可能なボリュームのないサービスはロールバックされます。";
    create_project: "Create project", "프로젝트 만들기", "创建项目", "プロジェクトを作成";
    deploy: "Deploy", "배포", "部署", "デプロイ";
    directory: "Directory", "디렉터리", "目录", "ディレクトリ";
    duplicate_name: "This name is used twice.", "이 이름이 두 번 사용되었습니다.", "此名称重复。", "この名前は重複しています。";
    edit_is_temporary: "This app is a service of a Compose project. The project's next deployment discards changes that you make here.", "이 앱은 Compose 프로젝트의 서비스입니다. 여기에서 변경한 내용은 프로젝트의 다음 배포에서 사라집니다.", "此应用是 Compose 项目的服务。在此处所做的更改会在项目下次部署时被丢弃。", "このアプリは Compose プロジェクトのサービスです。ここでの変更は、プロジェクトの次のデプロイで破棄されます。";
edit_project: "Edit project", "프로젝트 편집", "编辑项目", "プロジェクトを編集";
    edited_meanwhile: "The project has changed since you opened it. Your version would replace that change.", "프로젝트를 연 후 변경되었습니다. 계속하면 그 변경을 덮어씁니다.", "在你打开项目后，项目已被更改。你的版本将覆盖这些更改。", "開いた後にプロジェクトが変更されました。続行するとその変更を上書きします。";
    file_content: "Content", "내용", "内容", "内容";
    file_name: "File name", "파일 이름", "文件名", "ファイル名";
    home_node: "Home node", "홈 노드", "主节点", "ホームノード";
    last_deployment_failed: "The last deployment failed.", "마지막 배포가 실패했습니다.", "上次部署失败。", "前回のデプロイは失敗しました。";
no_services: "No services", "서비스 없음", "没有服务", "サービスはありません";
    no_services_hint: "Edit the project to deploy it again.", "프로젝트를 편집하여 다시 배포하세요.", "编辑项目以重新部署。", "プロジェクトを編集して再デプロイしてください。";
    no_source: "The cluster does not have this project's files. Paste its Compose file. If it has local paths, run bramble compose up in its directory instead.", "클러스터에 이 프로젝트의 파일이 없습니다. Compose 파일을 붙여 넣으세요. 로컬 경로가 있으면 해당 디렉터리에서 bramble compose up을 실행하세요.", "集群中没有此项目的文件。请粘贴其 Compose 文件。如果它使用本地路径，请改为在其目录中运行 bramble compose up。", "クラスターにこのプロジェクトのファイルがありません。Compose ファイルを貼り付けてください。ローカルパスがある場合は、そのディレクトリで bramble compose up を実行してください。";
    plan_create: "Starts", "시작", "启动", "起動";
    plan_remove: "Is deleted", "삭제", "删除", "削除";
    plan_restart: "Restarts", "재시작", "重启", "再起動";
    plan_scale: "Is scaled", "스케일 조정", "扩缩容", "スケール";
    plan_unchanged: "Unchanged", "변경 없음", "无变化", "変更なし";
    plan_update: "Changes without a restart", "재시작 없이 변경", "无需重启即更改", "再起動なしで変更";
    project_files: "Files", "파일", "文件", "ファイル";
    project_files_hint: "Env files, and config files of up to 64 KiB that services mount read-only.", "env 파일과 서비스가 읽기 전용으로 마운트하는 최대 64 KiB의 설정 파일입니다.", "env 文件，以及服务以只读方式挂载的配置文件（最大 64 KiB）。", "env ファイルと、サービスが読み取り専用でマウントする 64 KiB までの設定ファイルです。";
    projects_without_services: "Projects without services", "서비스가 없는 프로젝트", "没有服务的项目", "サービスのないプロジェクト";
    remove_services: "Remove services", "서비스 제거", "移除服务", "サービスを削除";
    revision(number): "Revision {number}", "리비전 {number}", "修订版本 {number}", "リビジョン {number}";
    revisions: "Revisions", "리비전", "修订版本", "リビジョン";
    rolled_back: "Rolled back", "롤백됨", "已回滚", "ロールバック済み";
    services: "Services", "서비스", "服务", "サービス";
    update_images: "Update images", "이미지 업데이트", "更新镜像", "イメージを更新";
    variables: "Variables", "변수", "变量", "変数";
    show_values: "Show values", "값 표시", "显示值", "値を表示";
    variables_hint: "Values for ${NAME} in the Compose file.", "Compose 파일의 ${NAME}에 사용할 값입니다.", "Compose 文件中 ${NAME} 的值。", "Compose ファイルの ${NAME} に使う値です。";
}
